//! A semaphore: at most three of eight exports run at once, however many replicas start them.
//!
//! Run it with `cargo run --example semaphore`.
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY"
//! cargo add tokio --features macros,rt-multi-thread,time
//! ```

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::{env, error::Error, time::Duration};

use lock_runtime::{LockError, LockManager, distributed_lock, install};
use tokio::task::JoinSet;

/// Only for the output. The lock enforces the limit.
static RUNNING: AtomicU32 = AtomicU32::new(0);

#[distributed_lock(key = "exports", ttl = "8s", wait = "1m", permits = 3)]
async fn export(id: u32) -> Result<(), LockError> {
    let running = RUNNING.fetch_add(1, SeqCst) + 1;
    println!("export {id} starts, with {running} running");

    tokio::time::sleep(Duration::from_millis(500)).await;
    RUNNING.fetch_sub(1, SeqCst);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = if env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;

    let exports: JoinSet<_> = (1..=8).map(export).collect();
    for outcome in exports.join_all().await {
        outcome?;
    }

    locks.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
