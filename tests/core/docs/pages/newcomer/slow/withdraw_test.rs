#[sqlx::test]
async fn an_account_is_not_overdrawn(db: sqlx::PgPool) -> anyhow::Result<()> {
    lock_runtime::transaction::create_table(&db).await?;
    sqlx::query("INSERT INTO entries VALUES (7, 100)")
        .execute(&db)
        .await?;

    let locks = lock_runtime::LockManager::in_memory();
    locks.scope(withdraw(&db, 7, 60)).await?;

    let error = locks.scope(withdraw(&db, 7, 60)).await.unwrap_err();
    assert_eq!(error.to_string(), "the balance is too low");
    Ok(())
}
