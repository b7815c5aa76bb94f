//! A fencing token rejects the late write of a holder whose lock has expired. This uses the builder API.
//! `docs/recipes/fencing.md` has the SQL for a real database.
//!
//! Run it with `cargo run --example fencing`.
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY"
//! cargo add tokio --features macros,rt-multi-thread,time
//! ```

use std::{env, error::Error, time::Duration};

use lock_runtime::LockManager;

/// Stands in for a database row, which must compare and store the token in one statement.
struct Row {
    fence: u64,
}

impl Row {
    fn write(&mut self, writer: &str, fence: u64) {
        if fence < self.fence {
            println!("the {writer} holder's write is rejected: token {fence} is too old");
        } else {
            self.fence = fence;
            println!("the {writer} holder's write is accepted, with token {fence}");
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = if env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    let order = locks
        .lock("order:7")
        .fenced(true)
        .wait(Duration::from_secs(30));
    let mut row = Row { fence: 0 };

    // Without renewal, this lock expires as if its process were paused.
    let paused = order.clone().ttl(Duration::from_secs(1)).extend(false);
    let first = paused.acquire().await?;
    first.lost().await;

    let second = order.acquire().await?;
    row.write("second", second.fence().ok_or("the lock is not fenced")?);
    row.write("first", first.fence().ok_or("the lock is not fenced")?);
    second.release().await?;

    locks.shutdown(Duration::from_secs(20)).await;
    Ok(())
}
