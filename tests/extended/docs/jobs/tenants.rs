use std::panic::AssertUnwindSafe;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use lock_runtime::{LockError, LockManager, distributed_lock};
use sqlx::PgPool;

fn start_billing(locks: &LockManager, db: PgPool) {
    // Billing is idempotent, so retry every three minutes of the one-hour catch-up window.
    tokio::spawn(locks.repeat(move || bill_all(db.clone())).attempts(20));
}

#[distributed_lock(
    key = "cron:billing",
    ttl = "10s",
    max_hold = "45m",
    cron = "0 3 * * *",
    zone = "Europe/Berlin",
    lease = lease,
)]
async fn bill_all(db: PgPool) -> anyhow::Result<()> {
    let night = lease.due().expect("a cron job has a due time");
    let tenants = sqlx::query_scalar("SELECT id FROM tenants ORDER BY id")
        .fetch_all(&db)
        .await?;

    let mut failed = 0;
    for tenant in tenants {
        // During a deploy, let another replica bill the remaining tenants.
        anyhow::ensure!(!lease.is_shutting_down(), "stopped before tenant {tenant}");

        // If one tenant fails, hangs or panics, the others still get their invoices.
        let billing = AssertUnwindSafe(bill(&db, tenant, night)).catch_unwind();
        match billing.await {
            Ok(Ok(())) => continue,
            // An outage would fail every remaining tenant, so let another replica take over.
            Ok(Err(error)) if error.downcast_ref().is_some_and(LockError::is_outage) => {
                return Err(error);
            }
            Ok(Err(error)) => tracing::error!(tenant, "billing failed: {error:#}"),
            Err(_panic) => tracing::error!(tenant, "billing panicked"),
        }
        failed += 1;
    }

    anyhow::ensure!(failed == 0, "billing failed for {failed} tenants");
    Ok(())
}

#[distributed_lock(
    key = "billing:{tenant}",
    ttl = "10s",
    max_hold = "5m",
    tick = night,
    database = db,
    transaction = tx,
)]
async fn bill(db: &PgPool, tenant: i32, night: SystemTime) -> anyhow::Result<()> {
    // The time zone must be that of the job.
    let due_day: String = sqlx::query_scalar(
        "SELECT to_char(to_timestamp($1) AT TIME ZONE 'Europe/Berlin', 'YYYY-MM-DD')",
    )
    .bind(night.duration_since(UNIX_EPOCH)?.as_secs_f64())
    .fetch_one(&mut *tx)
    .await?;

    let days: Vec<String> = sqlx::query_scalar(
        "INSERT INTO invoices (tenant, day)
         SELECT id, billed_through + generate_series(1, $2::date - billed_through)
         FROM tenants WHERE id = $1
         ON CONFLICT (tenant, day) DO NOTHING
         RETURNING to_char(day, 'YYYY-MM-DD')",
    )
    .bind(tenant)
    .bind(&due_day)
    .fetch_all(&mut *tx)
    .await?;
    for day in days {
        debit(tx, tenant, &day).await?;
    }

    sqlx::query(
        "UPDATE tenants SET billed_through = greatest(billed_through, $2::date) WHERE id = $1",
    )
    .bind(tenant)
    .bind(&due_day)
    .execute(tx)
    .await?;
    Ok(())
}
