use std::time::SystemTime;
use lock_runtime::distributed_lock;
use sqlx::PgPool;

#[distributed_lock(key = "cron:billing", ttl = "10s", cron = "0 3 * * *", lease = lease)]
async fn bill_all(db: PgPool) -> anyhow::Result<()> {
    let night = lease.due().expect("a cron job has a due time");
    let mut outcome = Ok(());
    for tenant in sqlx::query_scalar("SELECT id FROM tenants ORDER BY id").fetch_all(&db).await? {
        // If one tenant fails or hangs, the others still get their invoices.
        outcome = outcome.and(bill(&db, tenant, night).await);
    }
    outcome
}

#[distributed_lock(key = "billing:{tenant}", ttl = "10s", max_hold = "5m", tick = night, database = db, transaction = tx)]
async fn bill(db: &PgPool, tenant: i32, night: SystemTime) -> anyhow::Result<()> {
    write_invoice(tx, tenant, night).await
}
