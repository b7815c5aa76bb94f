//! A job that runs once in each period, on one replica.
//!
//! Run it with `cargo run --example periodic`.
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY" --features signal
//! cargo add tokio --features macros,rt-multi-thread,time
//! cargo add tracing-subscriber
//! ```

use std::{env, error::Error, time::Duration};

use lock_runtime::{LockError, LockManager, distributed_lock, install, stop_signal};

/// This must be idempotent, because it runs again if a crash or a rollout interrupts it.
#[distributed_lock(key = "job:report", every = "2s", max_hold = "10m")]
async fn send_report() -> Result<(), LockError> {
    println!("process {} sends the report", std::process::id());
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // `repeat` logs the job's errors and retries, instead of returning them.
    tracing_subscriber::fmt::init();

    let locks = if env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;

    let stop = stop_signal()?;
    tokio::spawn(locks.repeat(send_report));

    // On SIGTERM or Ctrl-C, a running job gets 20 s to finish.
    stop.await;
    locks.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
