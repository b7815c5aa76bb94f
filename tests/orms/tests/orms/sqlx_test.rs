//! The test of `docs/payments.md`. `main.rs` runs it with a server.

use anyhow::Result;
use lock_runtime::{LockManager, distributed_lock};
use sqlx::PgPool;

#[distributed_lock(key = "pay:{id}", ttl = "8s", remember = "24h", database = db, transaction = tx)]
async fn pay(db: PgPool, id: i64) -> Result<i64> {
    let book = sqlx::query_scalar("INSERT INTO bookings (payment) VALUES ($1) RETURNING id");
    Ok(book.bind(id).fetch_one(tx).await?)
}

#[sqlx::test]
async fn a_retry_gets_the_first_booking(db: PgPool) -> Result<()> {
    let first = LockManager::in_memory().scope(pay(db.clone(), 7)).await?;
    // Another manager stands for another replica.
    let retry = LockManager::in_memory().scope(pay(db, 7)).await?;
    assert_eq!(retry, first);
    Ok(())
}
