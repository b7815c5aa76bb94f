//! `every` and `tick` have a useful value, and no argument beside them that contradicts them.
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "report", ttl = "30s", every = "5m", tick = due, max_hold = "30d")]
async fn both(due: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", hold_at_least = "1m", max_hold = "30d")]
async fn kept_twice() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = ["a", "b"], ttl = "30s", tick = due)]
async fn several_keys(due: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", ttl = "30s", every = 5, max_hold = "30d")]
async fn no_unit() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", ttl = "30s", every = "10ms", max_hold = "30d")]
async fn too_short() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", ttl = "30s", tick = "5m", max_hold = "1h")]
async fn no_tick() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
