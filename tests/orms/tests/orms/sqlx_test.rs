//! The test of `docs/payments.md`, with that page's `pay`. `main.rs` runs it with a server.

include!("../../../more/transactions/recipes/pay.rs");

use lock_runtime::LockManager;

#[sqlx::test]
async fn a_retry_gets_the_first_booking(db: sqlx::PgPool) -> anyhow::Result<()> {
    let key = uuid::Uuid::from_u128(1);
    let first = LockManager::in_memory()
        .scope(pay(db.clone(), 7, key, 100))
        .await?;
    // Another manager simulates another replica.
    let other = LockManager::in_memory();
    let retry = other.scope(pay(db.clone(), 7, key, 100)).await?;
    assert_eq!(retry, first);
    let next_key = uuid::Uuid::from_u128(2);
    let next = other.scope(pay(db, 7, next_key, 100)).await?;
    assert_ne!(next, first, "another idempotency key makes another booking");
    Ok(())
}
