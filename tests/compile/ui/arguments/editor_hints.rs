//! The hints for editors add no second error.
#![forbid(unexpected_cfgs, unused)]

use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "k", max)]
pub async fn half_typed() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", type = 1, gen = 2)]
pub async fn keywords() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", crate = missing, ttl = 8)]
pub async fn wrong_crate() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
