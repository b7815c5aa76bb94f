//! A function with `database` alone meets a transaction: inside its body, or with its key during a rollout.

use std::assert_matches;

use super::*;

#[distributed_lock(key = "account", database = db, transaction = tx, isolation = serializable)]
#[distributed_lock(key = "pay:serializable", remember = "1h", request = (), database = db, lease = lease)]
async fn serializable(db: PgPool) -> Result<i64, Error> {
    let before = book(tx, "account", "").await?;
    lease.point_of_no_return().await?;
    Ok(before)
}

#[distributed_lock(key = "account", database = db, transaction = tx, redis = optional)]
#[distributed_lock(key = "pay:optional", remember = "1h", request = (), database = db, lease = lease)]
async fn optional(db: PgPool) -> Result<i64, Error> {
    lease.point_of_no_return().await?;
    book(tx, "account", "").await
}

#[distributed_lock(key = "account", database = db, transaction = tx)]
#[distributed_lock(key = "pay", remember = "1h", request = (), database = db, lease = lease, name = "pay")]
async fn by_default(db: PgPool) -> Result<i64, Error> {
    let before = book(tx, "account", "").await?;
    lease.point_of_no_return().await?;
    Ok(before)
}

#[tokio::test]
async fn a_point_is_refused_inside_a_transaction_that_could_not_commit_after_it() {
    let ((postgres, db), locks) = (start().await, alone());
    for refused in [
        locks.scope(serializable(db.clone())).await,
        locks.scope(optional(db.clone())).await,
    ] {
        let error = lock_error(refused);
        assert_matches!(error, LockError::InvalidCall { .. });
    }
    assert_eq!(
        postgres.query("SELECT count(receipt) FROM lock_claims_v1"),
        "0"
    );
    assert_eq!(locks.scope(by_default(db)).await.unwrap(), 0);
}

#[tokio::test]
async fn a_transaction_does_not_run_for_a_key_in_doubt() {
    let (postgres, db) = start().await;
    pay(&db, 500, Provider::LosesAnswer).await.unwrap_err();

    let retry = request(&alone(), "pay", 500).transaction(&db);
    let error = retry
        .run(|tx, _| Box::pin(book(tx, "account", "")))
        .await
        .unwrap_err();
    assert_matches!(error, LockError::InDoubt { .. });
    assert_eq!(rows(&postgres), "0");
}

/// The version without `transaction` runs in the middle of the other one, because Redis has granted the lock twice.
async fn overtaken(db: &PgPool, provider: Provider) -> Result<u32, Error> {
    let other = db.clone();
    let paid = request(&alone(), "pay", 500)
        .transaction(db)
        .run(move |tx, _| {
            Box::pin(async move {
                book(tx, "account", "").await?;
                drop(tokio::spawn(pay(other, 500, provider)).await);
                Ok::<_, Error>(2)
            })
        });
    Ok(paid.await??.value)
}

#[tokio::test]
async fn a_transaction_rolls_back_over_a_new_result() {
    let (postgres, db) = start().await;
    let error = lock_error(overtaken(&db, Provider::Charges(1)).await);
    assert_matches!(error, LockError::Lost { .. });
    assert_eq!(overtaken(&db, Provider::Charges(3)).await.unwrap(), 1);
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_transaction_commits_over_a_new_mark() {
    let (postgres, db) = start().await;
    assert_eq!(overtaken(&db, Provider::LosesAnswer).await.unwrap(), 2);
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test]
async fn a_point_passes_inside_a_transaction_of_another_kind_of_database() {
    #[distributed_lock(key = "account", database = ledger, transaction = _tx)]
    #[distributed_lock(key = "pay", remember = "1h", request = (), database = markers, lease = lease, name = "pay")]
    async fn pay(markers: PgPool, ledger: sqlx::SqlitePool) -> Result<(), Error> {
        Ok(lease.point_of_no_return().await?)
    }
    let (postgres, db) = start().await;
    alone().scope(pay(db, sqlite().await)).await.unwrap();
    assert!(postgres.query(RECEIPT).starts_with("1 result"));
}
