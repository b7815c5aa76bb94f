//! Repeats a job that is due now, and prints the outcome of each call.

use lock_runtime::{LockError, LockManager, distributed_lock};
use sqlx::PgPool;

#[distributed_lock(
    key = "cron:nightly",
    cron = "0 3 29 2 *",
    catch_up = "3000d",
    max_hold = "10m",
    on_busy = error,
    redis = optional,
    database = db,
    transaction = tx,
)]
async fn nightly(db: PgPool) -> anyhow::Result<()> {
    println!("started");
    let insert = sqlx::query("INSERT INTO ledger DEFAULT VALUES");
    insert.execute(tx).await?;
    Ok(())
}

async fn call(db: PgPool) {
    match nightly(db).await.map_err(anyhow::Error::downcast) {
        Ok(()) => println!("committed"),
        Err(Ok(LockError::Busy { .. })) => println!("busy"),
        Err(Ok(LockError::AlreadyDone { .. })) => println!("done"),
        Err(other) => println!("{other:?}"),
    }
}

pub(super) async fn serve(url: &str) -> anyhow::Result<()> {
    let (locks, db) = (LockManager::from_env()?, PgPool::connect(url).await?);
    Ok(locks.repeat(move || call(db.clone())).await?)
}
