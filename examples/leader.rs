//! Leader election: one of two replicas consumes messages, and the other takes over when it shuts down.
//!
//! Run it with `cargo run --example leader`.
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY"
//! cargo add tokio --features macros,rt-multi-thread,sync,time
//! cargo add tracing-subscriber
//! ```

use std::{env, error::Error, io, time::Duration};

use lock_runtime::{LockManager, LockManagerBuilder, memory};
use tokio::sync::Notify;

/// Only tells `main` when to take its next step.
static HAS_LEADER: Notify = Notify::const_new();

/// Runs until its lock is lost or its replica shuts down.
async fn consume(replica: &str) -> io::Result<()> {
    println!("replica {replica} takes over");
    HAS_LEADER.notify_one();
    std::future::pending().await // a real consumer loops over its messages here
}

/// With `restart`, a replica whose task fails logs the error and stands by again.
fn start_indexer(locks: &LockManager, replica: &'static str) {
    let leader = locks.lead("indexer").name("indexer").restart();
    tokio::spawn(leader.run(move |_term| consume(replica)));
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt::init();

    let builder = if env::var_os("LOCK_NODES").is_some() {
        LockManagerBuilder::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::builder().node(memory())
    };
    // In a real service, each replica is a process with one manager.
    let (first, second) = (builder.clone().build()?, builder.build()?);

    start_indexer(&first, "A");
    HAS_LEADER.notified().await;
    start_indexer(&second, "B");
    tokio::time::sleep(Duration::from_secs(1)).await; // B stands by

    println!("replica A shuts down");
    first.shutdown(Duration::from_secs(20)).await;
    HAS_LEADER.notified().await;

    second.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
