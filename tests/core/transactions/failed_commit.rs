//! A body has returned `Ok`, but its work must not or cannot be committed.

use super::*;
use lock_runtime::distributed_lock;
use lock_tests::DEADLINE;
use std::assert_matches;

#[tokio::test]
async fn a_retry_after_a_failed_commit_does_not_pass_the_point_of_no_return() {
    #[distributed_lock(key = "pay", remember = "1h", request = (), lease = lease, database = db, transaction = tx, name = "pay")]
    async fn charge(db: PgPool) -> Result<i64, Error> {
        lease.point_of_no_return().await?;
        book(tx, "account", "").await
    }

    let ((postgres, db), locks) = (start().await, alone());
    postgres.query("ALTER TABLE ledger ADD UNIQUE (account) INITIALLY DEFERRED");
    postgres.query("INSERT INTO ledger VALUES ('account')");
    let first = lock_error(locks.scope(charge(db.clone())).await);
    assert_matches!(first, LockError::TransactionRefused { .. });

    postgres.query("DELETE FROM ledger");
    let retry = lock_error(locks.scope(charge(db)).await);
    assert_matches!(retry, LockError::InDoubt { .. });
}

#[tokio::test]
async fn a_body_that_leaves_a_savepoint_open_is_no_success() {
    #[distributed_lock(key = "pay", database = db, transaction = tx)]
    async fn pay(db: &PgPool) -> Result<i64, Error> {
        std::mem::forget(sqlx::Connection::begin(&mut *tx).await?);
        book(tx, "account", "").await
    }

    let (postgres, db) = start().await;
    let error = lock_error(alone().scope(pay(&db)).await);
    assert!(
        error.to_string().contains("left a savepoint open"),
        "{error}"
    );
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn an_enclosing_lock_that_ends_in_the_bodys_last_poll_prevents_the_commit() {
    #[distributed_lock(key = "pay", database = db, transaction = tx)]
    async fn pay(
        db: &PgPool,
        outer: &lock_runtime::Lease,
        lose: impl FnOnce(),
    ) -> Result<(), Error> {
        book(tx, "account", "").await?;
        lose();
        assert!(outer.is_lost());
        Ok(())
    }

    let ((postgres, db), fleet) = (start().await, lock_tests::Fleet::start(1));
    let locks = fleet.patient_manager().await;
    let call = locks.lock("outer").run(async |outer| {
        // This blocks, because an `.await` would already cancel the body.
        let lose = || {
            fleet.servers()[0].command::<()>(&["SET", "outer", "a rival"]);
            let extend = tokio::task::coop::unconstrained(outer.extend());
            futures_executor::block_on(extend).unwrap_err();
        };
        pay(&db, &outer, lose).await
    });
    let error = locks
        .scope(call)
        .await
        .map_or_else(|error| error, lock_error);

    locks.shutdown(DEADLINE).await;
    assert_eq!(rows(&postgres), "0");
    assert_matches!(error, LockError::Lost { .. });
}

#[tokio::test]
async fn an_error_and_a_result_that_cannot_be_stored_roll_back() {
    #[distributed_lock(key = "k", ttl = "30s", remember = "1h", request = (), database = &db, transaction = tx, name = "k")]
    async fn pay(db: PgPool, bytes: Option<usize>) -> Result<String, Error> {
        book(tx, "account", "").await?;
        let mut savepoint = sqlx::Connection::begin(&mut *tx).await?;
        book(&mut savepoint, "account", "undone").await?;
        savepoint.rollback().await?;
        Ok("x".repeat(bytes.ok_or(sqlx::Error::RowNotFound)?))
    }
    let ((postgres, db), locks) = (start().await, alone());
    let call = |bytes| locks.scope(pay(db.clone(), bytes));
    assert_matches!(call(None).await, Err(Error::Sql(_)));
    assert_matches!(
        lock_error(call(Some(100_000)).await),
        LockError::TransactionRefused { .. }
    );
    assert_eq!(rows(&postgres), "0");
    assert_eq!(call(Some(1)).await.unwrap(), "x");
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test]
async fn an_early_commit_leaves_a_marker_even_if_the_records_statement_is_rejected() {
    #[distributed_lock(key = "pay:{id}", remember = "1h", request = (), database = db, transaction = tx, name = "pay")]
    async fn pay(db: PgPool, id: u32) -> Result<(), Error> {
        book(tx, "account", "").await?;
        sqlx::query("COMMIT").execute(tx).await?;
        Ok(())
    }

    let (postgres, db) = start().await;
    find_rows_locked(&postgres, "NEW.owner = 'missing' AND NEW.key = 'pay:2'");
    for id in [1, 2] {
        let first = lock_error(alone().scope(pay(db.clone(), id)).await);
        assert!(first.to_string().contains("ended early"), "{first}");
        let retry = lock_error(alone().scope(pay(db.clone(), id)).await);
        assert_matches!(retry, LockError::InDoubt { .. });
    }
    assert_eq!(rows(&postgres), "2");
}

#[tokio::test]
async fn a_failed_commit_says_whether_it_may_have_succeeded() {
    let (postgres, db) = start().await;
    let gate = |action| {
        postgres.query(&format!("CREATE OR REPLACE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {action}; RETURN NULL; END'"))
    };
    let failure = async || {
        let locks = alone();
        let call = locks.lock("account").ttl(TTL).transaction(&db);
        let ended = call.run(|tx, _| Box::pin(book(tx, "account", ""))).await;
        assert_eq!(locks.shutdown(Duration::ZERO).await.stopped, 0);
        ended.unwrap_err()
    };

    gate("RAISE serialization_failure");
    postgres.query("CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()");
    assert_eq!(failure().await.http_status(), 503);

    gate("PERFORM pg_terminate_backend(pg_backend_pid()); PERFORM pg_sleep(60)");
    let error = failure().await;
    assert_matches!(error, LockError::CommitUnknown { .. });
    assert!(error.http_status() == 500 && !error.is_outage());
}
