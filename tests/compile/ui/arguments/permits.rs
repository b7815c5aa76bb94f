//! `permits` is a number from 1 to 1024, and does not work with arguments that need a single holder.
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "k", ttl = "8s", permits = 0)]
async fn zero() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = 1025)]
async fn too_many() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = "3")]
async fn text() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = ["a", "b"], ttl = "8s", permits = 3)]
async fn with_keys() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = 3, fenced = true, lease = _lease)]
async fn with_fenced() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = 3, remember = "1h", request = ())]
async fn with_remember() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = 3, database = pool, transaction = _tx)]
async fn with_transaction(pool: u8) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", permits = 3, every = "5m", max_hold = "30d")]
async fn with_every() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", limit = 3)]
async fn limit() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
