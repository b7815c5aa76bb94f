use lock_runtime::{LockError, LockManager, distributed_lock};

#[distributed_lock(
    key = "cron:invoices",
    ttl = "30s",
    cron = "0 3 * * *",
    zone = "Europe/Berlin",
    max_hold = "30m"
)]
async fn send_invoices() -> Result<(), LockError> {
    send_all_open_invoices().await;
    Ok(())
}

fn start_jobs(locks: &LockManager) {
    tokio::spawn(locks.repeat(send_invoices));
}
