//! The test of `docs/guide/payments.md`, with that page's `debit`. `main.rs` runs it with a server.

include!("../../../more/transactions/recipes/debit.rs");

use lock_runtime::LockManager;

#[sqlx::test]
async fn a_retry_is_not_debited_again(db: PgPool) -> anyhow::Result<()> {
    lock_runtime::transaction::create_table(&db).await?;
    query("INSERT INTO accounts VALUES (7, 100)")
        .execute(&db)
        .await?;

    // Each call has its own manager, which simulates another replica.
    let pay = async |id: &str| {
        let locks = LockManager::in_memory();
        locks.scope(debit(db.clone(), 7, id.parse()?, 50)).await
    };

    assert!(pay("a").await?);
    assert!(pay("a").await?, "a retry gets the first result");
    assert!(pay("b").await?, "the retry has cost nothing");
    assert!(!pay("c").await?, "the account is empty");
    Ok(())
}
