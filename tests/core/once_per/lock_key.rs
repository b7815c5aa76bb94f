//! A payment with a lock key needs its Redis lock, and still excludes a payment that runs without Redis.

use super::*;
use lock_tests::Fleet;

#[distributed_lock(key = "account", once_per = "keyed debit:{id}", ttl = "8s", wait = "0s", database = db, transaction = tx)]
async fn debit(db: &PgPool, id: &str) -> Result<i64, Error> {
    let before = book(tx, "account", id).await?;
    sqlx::raw_sql("SELECT pg_advisory_xact_lock(1)")
        .execute(tx)
        .await?;
    Ok(before)
}

async fn close_gate(db: &PgPool) -> sqlx::PgTransaction<'static> {
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::raw_sql("SELECT pg_advisory_xact_lock(1)");
    close.execute(&mut *gate).await.unwrap();
    gate
}

#[tokio::test]
async fn it_rolls_back_if_it_loses_its_redis_lock() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let (locks, gate) = (fleet.patient_manager().await, close_gate(&db).await);
    let outage = async {
        until(&postgres, WAITING, "1").await;
        fleet.servers()[0].kill();
    };
    let error = lock_error(tokio::join!(locks.scope(debit(&db, "a")), outage).0);
    assert!(
        error.to_string().contains("was lost") && !error.to_string().contains("max_hold"),
        "{error}"
    );
    gate.rollback().await.unwrap();
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn it_keeps_its_rows_locked() {
    let (postgres, db) = start().await;
    let gate = close_gate(&db).await;
    let rival = async {
        until(&postgres, WAITING, "1").await;
        assert!(lock_error(alone().scope(debit(&db, "b")).await).is_busy());
        gate.rollback().await.unwrap();
    };
    assert_eq!(
        tokio::join!(alone().scope(debit(&db, "a")), rival)
            .0
            .unwrap(),
        0
    );
}

#[tokio::test]
async fn with_redis_required_it_keeps_its_rows_locked_and_still_needs_redis() {
    #[distributed_lock(key = "account", once_per = "required debit:{id}", ttl = "30s", wait = "0s", redis = required, database = db, transaction = tx)]
    async fn required(db: &PgPool, id: &str) -> Result<(), Error> {
        // The body's own transaction has written the row, and so holds its lock.
        let probe = "SELECT FROM lock_claims_v1 WHERE key = 'account' AND xmin::text = txid_current()::text";
        sqlx::query(probe).fetch_one(tx).await?;
        Ok(())
    }

    let (_postgres, db) = start().await;
    alone().scope(required(&db, "a")).await.unwrap();
    let error = lock_error(LockManager::unavailable().scope(required(&db, "b")).await);
    assert!(error.is_outage(), "{error}");
}

#[tokio::test]
async fn an_outage_names_the_lock_and_not_the_result_key() {
    #[distributed_lock(key = "wallet:{id}", once_per = "topup:{id}", wait = "1ms", database = db, transaction = _tx)]
    async fn top_up(db: &SqlitePool, id: u8) -> Result<(), LockError> {
        Ok(())
    }

    let db = sqlite().await;
    let error = LockManager::unavailable().scope(top_up(&db, 1)).await;
    let error = error.unwrap_err();
    assert!(error.is_outage(), "{error}");
    assert_eq!(error.key(), Some("wallet:1"));
}
