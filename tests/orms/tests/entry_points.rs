//! The public futures leave room for callers within the default `recursion_limit`. `generate/entry_points.rs` writes the
//! callers, and `scripts/both-solvers` checks them with the next trait solver too.

use std::time::Duration;

use lock_runtime::{LockError, LockManager, distributed_lock};

const KEY: &str = "order";
const TIME: Duration = Duration::from_mins(1);

async fn body<T>(_lease_or_term: T) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "job", ttl = "8s", every = "1m", max_hold = "30d")]
async fn job() -> Result<(), LockError> {
    Ok(())
}

// This type does not implement `Error`, so these functions compile only if it is inferred before method resolution.
type Boxed = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "task", on_cancel = finish)]
pub async fn finishes() -> Result<(), Boxed> {
    Ok(())
}

#[distributed_lock(key = "handler")]
pub async fn handler(_: axum::extract::Path<u8>) -> Result<(), Boxed> {
    Ok(())
}

include!(concat!(env!("OUT_DIR"), "/entry_points.rs"));
