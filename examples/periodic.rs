//! A job that runs once in each period, on one replica. Run it with `cargo run --example periodic`.

use std::{env, error::Error, time::Duration};

use lock_runtime::{LockError, LockManager, distributed_lock, install, stop_signal};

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
    let stop = stop_signal()?;
    let shutdown = async {
        stop.await;
        locks.shutdown(Duration::from_secs(20)).await;
        Ok(())
    };
    // `repeat` returns once the shutdown has begun and its run has ended, or at once if the job's settings are invalid.
    tokio::try_join!(locks.repeat(send_report), shutdown)?;
    Ok(())
}
