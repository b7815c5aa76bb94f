//! Creates the tables, and keeps fake, test and live payments out of each other's database.

use anyhow::{Context, Result, ensure};
use lock_runtime::transaction::create_table;
use sqlx::{PgPool, query, query_as, query_scalar, raw_sql};

/// It has one row. `mode` is null if the orders are older than this table.
const SETTINGS: &str = "CREATE TABLE checkout_settings_v1 (
    shop text PRIMARY KEY DEFAULT md5(random()::text),
    mode text CHECK (mode IN ('fake', 'test', 'live')))";

/// Returns the shop's id. A real service would create the tables with its migration tool.
pub async fn prepare(db: &PgPool, mode: &str) -> Result<String> {
    create_table(db).await?;
    let mut tx = db.begin().await?;
    // Replicas may start at the same time.
    let lock = query("SELECT pg_advisory_xact_lock(hashtext('checkout schema'))");
    lock.execute(&mut *tx).await?;
    let sql = "SELECT tablename::text FROM pg_tables WHERE schemaname = current_schema()";
    let tables: Vec<String> = query_scalar(sql).fetch_all(&mut *tx).await?;
    let is_new = !tables.iter().any(|table| table == "orders");
    if is_new {
        let schema = raw_sql(include_str!("../schema.sql"));
        schema.execute(&mut *tx).await?;
    }
    if !tables.iter().any(|table| table == "checkout_settings_v1") {
        let created = raw_sql(SETTINGS).execute(&mut *tx).await;
        created.with_context(|| format!("run this as the schema's owner: {SETTINGS}"))?;
    }
    let sql = "INSERT INTO checkout_settings_v1 (mode)
               SELECT $1 WHERE NOT EXISTS (SELECT FROM checkout_settings_v1)";
    let insert = query(sql).bind(is_new.then_some(mode));
    insert.execute(&mut *tx).await?;
    let settings = query_as("SELECT shop, mode FROM checkout_settings_v1");
    let (shop, stored): (String, Option<String>) = settings.fetch_one(&mut *tx).await?;
    tx.commit().await?;
    let fix = format!("UPDATE checkout_settings_v1 SET mode = '{mode}'");
    if let Some(stored) = stored {
        ensure!(
            stored == mode,
            "this database is for {stored} payments, but the service would make {mode} ones. Set the \
             right STRIPE_API_KEY, or use a new database. Never convert a live database. To convert \
             another, let its open orders close, stop all replicas, and run: {fix}"
        );
    } else {
        tracing::warn!("this database has no mode; if its payments are {mode} ones, run: {fix}");
    }
    Ok(shop)
}
