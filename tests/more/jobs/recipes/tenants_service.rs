//! A replica that runs the recipe for tenants. Its clock starts at `NOW`, in seconds. It hangs at the tenant `HANGS_AT`.

use std::env::var;
use std::time::{Duration, Instant};

include!("tenants.rs");

async fn debit(tx: &mut sqlx::PgConnection, tenant: i32) -> anyhow::Result<()> {
    let insert = sqlx::query("INSERT INTO debits VALUES ($1)");
    insert.bind(tenant).execute(tx).await?;
    if var("HANGS_AT") == Ok(tenant.to_string()) {
        println!("hanging");
        std::future::pending::<()>().await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let now = UNIX_EPOCH + Duration::from_secs(var("NOW")?.parse()?);
    let began = Instant::now();
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.wall_clock(move || now + began.elapsed()).build()?;
    let db = PgPool::connect(&var("DATABASE_URL")?).await?;
    lock_runtime::transaction::create_table(&db).await?;
    Ok(locks.repeat(move || bill_all(db.clone())).await?)
}
