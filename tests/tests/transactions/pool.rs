//! What calls cost the pool.

use super::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_tests::dropped_after;

#[distributed_lock(key = "account", ttl = "30s", wait = forever, database = db, transaction = tx)]
async fn deposit(db: &PgPool) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[tokio::test]
async fn a_cancelled_call_returns_no_open_transaction_to_the_pool() {
    let ((postgres, _), locks) = (start().await, alone());
    let db = connect(&postgres.url(), 1).await;
    for polls in 0..40 {
        let _ = dropped_after(polls, locks.scope(deposit(&db))).await;
        let mut next = db.acquire().await.unwrap();
        // A savepoint only works in a transaction.
        let error = sqlx::query("SAVEPOINT s")
            .execute(&mut *next)
            .await
            .unwrap_err();
        assert_eq!(
            error.into_database_error().unwrap().code().unwrap(),
            "25P01"
        );
    }
    locks.scope(deposit(&db)).await.unwrap();
    assert_eq!(
        postgres.query("SELECT count(*) = count(DISTINCT rows_before) FROM ledger"),
        "t"
    );
}

#[tokio::test]
async fn callers_that_wait_hold_no_connection() {
    let ((postgres, db), locks) = (start().await, alone());
    let held = locks.lock("account").ttl(TTL).acquire().await.unwrap();
    let call = |_| Box::pin(locks.scope(deposit(&db)));
    let mut calls: Vec<_> = (0..5000).map(call).collect();
    for call in &mut calls {
        assert!(futures_util::poll!(tokio::task::unconstrained(call)).is_pending());
    }
    let all = join_all((0..10).map(|_| db.acquire())).await;
    assert!(all.into_iter().all(|connection| connection.is_ok()));
    calls.truncate(50);
    drop(held);
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert_eq!(
        postgres.query("SELECT count(DISTINCT rows_before) FROM ledger"),
        "50"
    );
}
