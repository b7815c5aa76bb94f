//! The test of `docs/payments.md`, with that page's `pay`. `main.rs` runs it with a server.

include!("../../../more/transactions/recipes/pay.rs");

use lock_runtime::LockManager;

#[sqlx::test]
async fn a_retry_gets_the_first_booking(db: sqlx::PgPool) -> anyhow::Result<()> {
    let key = uuid::Uuid::from_u128(1);
    let first = LockManager::in_memory()
        .scope(pay(db.clone(), 7, key, 100))
        .await?;
    // Another manager stands for another replica.
    let retry = LockManager::in_memory().scope(pay(db, 7, key, 100)).await?;
    assert_eq!(retry, first);
    Ok(())
}
