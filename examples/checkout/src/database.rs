//! Creates the tables, and keeps fake, test and live payments out of each other's database.

use anyhow::{Context, Result, bail};
use lock_runtime::transaction::create_table;
use sqlx::{PgConnection, PgPool, PgTransaction, query, query_as, query_scalar, raw_sql};

/// Creates the single-row settings table. `mode` is null if there were orders before a mode was recorded.
const SETTINGS: &str = "CREATE TABLE checkout_settings_v1 (
    shop text PRIMARY KEY DEFAULT md5(random()::text),
    mode text CHECK (mode IN ('fake', 'test', 'live')))";

/// Creates the tables on the first start. A real service would use its migration tool instead.
pub async fn create_tables(db: &PgPool) -> Result<()> {
    create_table(db).await?;
    let mut tx = begin_exclusive(db).await?;
    let sql = "SELECT tablename::text FROM pg_tables WHERE schemaname = current_schema()";
    let tables: Vec<String> = query_scalar(sql).fetch_all(&mut *tx).await?;
    if !tables.iter().any(|table| table == "orders") {
        let schema = raw_sql(include_str!("../schema.sql"));
        schema
            .execute(&mut *tx)
            .await
            .context("cannot run schema.sql")?;
    }
    if !tables.iter().any(|table| table == "checkout_settings_v1") {
        let grant = grant_statement(&mut tx).await?;
        let created = raw_sql(SETTINGS).execute(&mut *tx).await;
        created.with_context(|| format!("run this as the schema's owner: {SETTINGS};\n{grant}"))?;
    }
    Ok(tx.commit().await?)
}

/// Returns the shop's id, or an error if the database is for another mode (fake, test or live). Records `mode` if the
/// database has neither a mode nor any orders.
pub async fn open_shop(db: &PgPool, mode: &str) -> Result<String> {
    let mut tx = begin_exclusive(db).await?;
    let is_unused = query_scalar("SELECT NOT EXISTS (SELECT FROM orders)");
    let is_unused: bool = is_unused.fetch_one(&mut *tx).await?;
    let grant = grant_statement(&mut tx).await?;
    let settings = init_settings(&mut tx, is_unused.then_some(mode)).await;
    let advice =
        "cannot use checkout_settings_v1; if permission is denied, run this as the schema's owner";
    let (shop, stored) = settings.with_context(|| format!("{advice}: {grant}"))?;
    tx.commit().await?;

    let fix = format!("UPDATE checkout_settings_v1 SET mode = '{mode}'");
    match stored.as_deref() {
        Some(stored) if stored == mode => {}
        Some("live") => bail!(
            "this database is for live payments, but the service would make {mode} ones. Set the \
             live STRIPE_API_KEY, or use another database"
        ),
        Some(stored) => bail!(
            "this database is for {stored} payments, but the service would make {mode} ones. Set the \
             right STRIPE_API_KEY, or use a new database. To convert this one, let its open orders \
             close, stop all replicas, and run: {fix}"
        ),
        None => {
            tracing::warn!(
                "this database has no mode; if its payments are {mode} ones, run: {fix}"
            );
        }
    }
    Ok(shop)
}

/// Fills in the settings that are missing, and returns the shop's id and the stored mode.
async fn init_settings(
    tx: &mut PgConnection,
    mode: Option<&str>,
) -> Result<(String, Option<String>)> {
    let sql = "INSERT INTO checkout_settings_v1 (mode)
               SELECT $1 WHERE NOT EXISTS (SELECT FROM checkout_settings_v1)";
    query(sql).bind(mode).execute(&mut *tx).await?;
    let settings = query_as("SELECT shop, mode FROM checkout_settings_v1");
    match settings.fetch_one(&mut *tx).await? {
        (_, None) if mode.is_some() => {
            let sql =
                "UPDATE checkout_settings_v1 SET mode = coalesce(mode, $1) RETURNING shop, mode";
            Ok(query_as(sql).bind(mode).fetch_one(tx).await?)
        }
        settings => Ok(settings),
    }
}

/// Begins a transaction that holds an advisory lock, so that replicas that start together run their setup in turn.
async fn begin_exclusive(db: &PgPool) -> Result<PgTransaction<'static>> {
    let mut tx = db.begin().await?;
    let lock = query("SELECT pg_advisory_xact_lock(hashtext('checkout schema'))");
    lock.execute(&mut *tx).await?;
    Ok(tx)
}

/// The SQL that gives the service's role access to the settings, for error messages.
async fn grant_statement(tx: &mut PgConnection) -> Result<String> {
    let role = query_scalar("SELECT quote_ident(current_user)");
    let role: String = role.fetch_one(tx).await?;
    Ok(format!(
        "GRANT SELECT, INSERT, UPDATE ON checkout_settings_v1 TO {role};"
    ))
}
