//! A program in which a job has copied another's key. It prints why no manager can be built.

use lock_runtime::{LockManager, distributed_lock, memory};

#[distributed_lock(key = "cron:report", every = "1h", max_hold = "1m")]
async fn report() {}

#[distributed_lock(key = "cron:report", cron = "@daily", max_hold = "1m")]
async fn cleanup() {}

fn main() {
    let _ = (report, cleanup);
    let built = LockManager::builder().node(memory()).build();
    println!("{}", built.unwrap_err());
}
