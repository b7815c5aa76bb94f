//! A job reports whether it has succeeded, and it needs a value for "skipped".
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::time::Duration;

#[distributed_lock(key = "report", ttl = "30s", every = "5m", on_busy = 0, max_hold = "30d")]
async fn number() -> u8 {
    8
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", max_hold = "30d")]
async fn no_empty_value() -> Result<u8, LockError> {
    Ok(8)
}

#[distributed_lock(key = "report", ttl = "30s", tick = due, max_hold = "1h")]
async fn no_tick(due: &str) -> Result<(), LockError> {
    Ok(())
}

async fn by_hand(locks: LockManager) {
    let job = locks.lock("report").every(Duration::from_mins(5));
    let _ = job.run(|_| async { 8 }).await;
}

async fn a_lease_has_no_result(locks: LockManager) {
    let _ = locks.lock("report").tick(1).acquire().await;
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", on_error = |error| Err(error), max_hold = "30d")]
async fn with_on_error() -> Result<usize, LockError> {
    Ok(8)
}

// The ways out that the message names.
#[distributed_lock(key = "report", ttl = "30s", every = "5m", max_hold = "30d")]
async fn with_option() -> Result<Option<usize>, LockError> {
    Ok(Some(8))
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", on_busy = Ok(0), max_hold = "30d")]
async fn with_value() -> Result<usize, LockError> {
    Ok(8)
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", on_busy = error, max_hold = "30d")]
async fn with_error() -> Result<usize, LockError> {
    Ok(8)
}

fn main() {}
