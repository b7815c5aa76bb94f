//! Allows only one call of a function at a time for each order, even if your service has many replicas.
//!
//! Run it with `cargo run -p lock-examples --example quickstart`. It needs no Redis.
//!
//! To start from it, copy this file into a new project. `examples/README.md` lists the crates that it needs.

use lock_runtime::{LockError, LockManager, distributed_lock, install};
use std::{env, error::Error, time::Duration};

#[distributed_lock(key = "order:{id}", ttl = "8s")]
async fn update(id: u64) -> Result<String, LockError> {
    // No other replica is updating this order right now.
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(format!("order {id} is updated"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(argument) = env::args_os().nth(1) {
        if argument == "--help" {
            println!(
                "Updates order 1 twice at once, and order 2. LOCK_NODES lists the Redis servers."
            );
            return Ok(());
        }
        eprintln!("unknown argument {}: try --help", argument.display());
        std::process::exit(2);
    }
    // Without LOCK_NODES="redis://10.0.0.1:6379,redis://…", the locks only work in this process.
    let locks = match env::var_os("LOCK_NODES") {
        Some(_) => LockManager::from_env()?,
        None => LockManager::in_memory(),
    };
    install(locks.clone())?;
    let (first, second, other) = tokio::join!(update(1), update(1), update(2));
    for outcome in [first, second, other] {
        println!("{}", outcome.unwrap_or_else(|error| error.to_string()));
    }
    locks.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
