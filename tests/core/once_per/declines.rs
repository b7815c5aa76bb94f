//! A decline rolls its writes back, and is stored only if its transaction is intact.

use super::*;

#[tokio::test]
async fn a_decline_in_sqlite_is_rolled_back_and_stored() {
    with_database(once_per::check_declines::<Sqlite>).await;
}

#[tokio::test]
async fn a_function_can_gain_a_decline_which_its_earlier_version_does_not_take_for_a_success() {
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn old(db: SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn new(db: SqlitePool, id: u8) -> Result<Result<(), ()>, Error> {
        Ok(Err(()))
    }

    let db = sqlite().await;
    alone().scope(old(db.clone(), 1)).await.unwrap();
    assert_eq!(alone().scope(new(db.clone(), 1)).await.unwrap(), Ok(()));

    assert_eq!(alone().scope(new(db.clone(), 2)).await.unwrap(), Err(()));
    let error = lock_error(alone().scope(old(db, 2)).await);
    assert_matches!(error, LockError::Unreadable { .. });
}

/// Sends the statements one by one, ignores their errors, and declines.
#[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [sql], ttl = "30s", database = db, transaction = tx)]
async fn decline(db: AnyPool, id: u8, sql: &'static str) -> Result<Result<(), ()>, Error> {
    for statement in sql.split("; ") {
        drop(sqlx::Executor::execute(&mut *tx, statement).await);
    }
    Ok(Err(()))
}

#[tokio::test]
async fn a_decline_after_a_failed_statement_is_not_stored() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;

    let error = lock_error(alone().scope(decline(db, 1, "SELECT 1 / 0")).await);

    assert_matches!(error, LockError::TransactionRefused { .. });
    let stored = "SELECT count(receipt) FROM lock_claims_v1";
    assert_eq!(postgres.query(stored), "0");
}

#[tokio::test]
async fn a_decline_after_an_early_commit_leaves_the_key_in_doubt() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;
    let call = |id, sql| alone().scope(decline(db.clone(), id, sql));

    let error = lock_error(call(1, "INSERT INTO ledger DEFAULT VALUES; COMMIT").await);
    assert!(error.to_string().contains("ended early"), "{error}");
    let retry = lock_error(call(1, "SELECT 1").await);
    assert_matches!(retry, LockError::InDoubt { .. });

    let error = lock_error(call(2, "COMMIT; BEGIN").await);
    assert!(error.to_string().contains("ended early"), "{error}");
}

#[tokio::test]
async fn a_decline_after_an_early_end_in_sqlite_is_not_stored() {
    let directory = tempfile::tempdir().unwrap();
    let db = any(&format!(
        "sqlite://{}/db?mode=rwc",
        directory.path().display()
    ))
    .await;

    let rolls_back = "INSERT OR ROLLBACK INTO lock_claims_v1 SELECT * FROM lock_claims_v1";
    for (id, sql) in [(1, rolls_back), (2, "COMMIT")] {
        let error = lock_error(alone().scope(decline(db.clone(), id, sql)).await);
        assert!(error.to_string().contains("ended early"), "{error}");
    }
    let stored =
        "SELECT CAST(substr(receipt, 1, 6) AS TEXT) FROM lock_claims_v1 WHERE receipt IS NOT NULL";
    let stored: Vec<String> = sqlx::query_scalar(stored).fetch_all(&db).await.unwrap();
    assert_eq!(stored, ["1 mark"], "only the commit leaves a marker");
}
