//! Allows only one call of a function at a time for each order, however many replicas are running.
//!
//! Run it with `cargo run --example quickstart`.
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY"
//! cargo add tokio --features macros,rt-multi-thread,time
//! ```

use std::{env, error::Error, time::Duration};

use lock_runtime::{LockError, LockManager, distributed_lock, install};

#[distributed_lock(key = "order:{id}", ttl = "8s")]
async fn update(id: u64) -> Result<String, LockError> {
    // No other replica is updating this order right now.
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(format!("order {id} is updated"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    println!(
        "Three calls start at once, two of them for order 1. Set LOCK_NODES to lock in Redis."
    );

    let locks = if env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;

    let (first, second, other) = tokio::join!(update(1), update(1), update(2));
    for outcome in [first, second, other] {
        println!("{}", outcome.unwrap_or_else(|error| error.to_string()));
    }

    locks.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
