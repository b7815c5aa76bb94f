//! The test of `docs/payments.md`, with that page's `debit`. `main.rs` runs it with a server.

include!("../../../more/transactions/recipes/debit.rs");

use lock_runtime::LockManager;

#[sqlx::test]
async fn a_retry_is_not_debited_again(db: PgPool) -> anyhow::Result<()> {
    query("INSERT INTO accounts VALUES (7, 100)")
        .execute(&db)
        .await?;

    // Each call has its own manager, which simulates another replica.
    let pay = |id| LockManager::in_memory().scope(debit(db.clone(), 7, Uuid::from_u128(id), 50));

    assert!(pay(1).await?);
    assert!(pay(1).await?, "a retry gets the first result");
    assert!(pay(2).await?, "the retry has cost nothing");
    assert!(!pay(3).await?, "the account is empty");
    Ok(())
}
