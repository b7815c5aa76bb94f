//! For an unknown argument, the message suggests a similar name, or lists all arguments.
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "order", ttl = "8s", timeout = "2s", retries = 3, colour = 1)]
async fn unknown() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(kye = "order", TTL = "8s", hold_atleast = "2s")]
async fn misspelt() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
