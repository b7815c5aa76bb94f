//! A job that runs once in each period, on one replica. Run it with `cargo run --example periodic`.

use std::{env, error::Error};

use lock_runtime::{LockError, LockManager, distributed_lock, install};

/// The job. It must be idempotent, because another replica runs it again if a crash or a rollout interrupts it.
#[distributed_lock(key = "job:report", every = "2s", max_hold = "10m")]
async fn send_report() -> Result<(), LockError> {
    println!("process {} sends the report", std::process::id());
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Set up logging, because `repeat` logs the job's errors and retries instead of returning them.
    tracing_subscriber::fmt().init();
    // Without LOCK_NODES="redis://10.0.0.1:6379", the locks only work in this process.
    let locks = match env::var_os("LOCK_NODES") {
        Some(_) => LockManager::from_env()?,
        None => LockManager::in_memory(),
    };
    install(locks.clone())?;
    Ok(locks.repeat(send_report).await?)
}
