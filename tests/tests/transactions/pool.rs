//! What calls cost the pool.

use super::*;
use futures_util::future::try_join_all;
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

/// Some bodies take all other connections. That would never end if a waiting call had one.
#[distributed_lock(key = "account", ttl = "30s", wait = forever, database = db, transaction = tx)]
async fn use_the_rest(db: &PgPool, call: u32) -> Result<(), Error> {
    if call.is_multiple_of(100) {
        try_join_all((0..9).map(|_| db.acquire())).await?;
        book(tx, "account", "").await?;
    }
    Ok(())
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn five_thousand_callers_of_one_key_use_one_connection() {
        let ((postgres, db), locks) = (start().await, alone());
        let calls = (0..5000).map(|call| locks.scope(use_the_rest(&db, call)));
        try_join_all(calls).await.unwrap();
        let seen = postgres.query("SELECT count(DISTINCT rows_before) FROM ledger");
        assert_eq!(seen, "50");
    }
}
