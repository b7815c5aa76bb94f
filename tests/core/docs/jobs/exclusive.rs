use lock_runtime::{LockError, LockManager, distributed_lock};

#[distributed_lock(
    key = "cron:import-changes",
    ttl = "30s",
    cron = "*/5 * * * *",
    max_hold = "2h"
)]
async fn import_changes() -> Result<(), LockError> {
    import("changes").await
}

#[distributed_lock(
    key = "cron:import-all",
    ttl = "30s",
    cron = "0 3 * * *",
    catch_up = "3h",
    max_hold = "2h"
)]
async fn import_all() -> Result<(), LockError> {
    import("all").await
}

#[distributed_lock(key = "catalog", ttl = "30s", wait = "1h")]
async fn import(products: &str) -> Result<(), LockError> {
    copy(products).await;
    Ok(())
}

fn start_jobs(locks: &LockManager) {
    tokio::spawn(locks.repeat(import_changes));
    tokio::spawn(locks.repeat(import_all));
}
