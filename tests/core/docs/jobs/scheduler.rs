use std::time::SystemTime;

use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "job:invoices", ttl = "30s", wait = "1h", tick = due, max_hold = "30m")]
async fn send_invoices(due: SystemTime) -> Result<(), LockError> {
    send_all_open_invoices().await;
    Ok(())
}
