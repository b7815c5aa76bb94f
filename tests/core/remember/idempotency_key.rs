//! `idempotency_key` is another spelling of the first key, so a rollout can switch between the two.

use crate::transactions::*;
use lock_runtime::{LockRequest, distributed_lock};
use lock_tests::{Fleet, Mode, logs};
use sqlx::SqlitePool;
use std::assert_matches;

#[distributed_lock(key = "pay:{id}", remember = "1h", request = id, name = "pay")]
async fn old_pay(id: u8) -> Result<String, LockError> {
    Ok("old_pay".into())
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = id, name = "pay")]
async fn new_pay(id: u8) -> Result<String, LockError> {
    Ok("new_pay".into())
}

#[distributed_lock(keys = ["debit:{id}", "account:7"],
    remember = "1h", request = id, database = db, transaction = _tx, name = "debit")]
async fn old_debit(db: SqlitePool, id: u8) -> Result<String, LockError> {
    Ok("old_debit".into())
}

#[distributed_lock(key = "account:7", idempotency_key = "debit:{id}",
    remember = "1h", request = id, database = db, transaction = _tx, name = "debit")]
async fn new_debit(db: SqlitePool, id: u8) -> Result<String, LockError> {
    Ok("new_debit".into())
}

#[distributed_lock(keys = ["account:7", "debit:{id}"],
    remember = "1h", request = id, database = db, transaction = _tx)]
async fn swapped(db: SqlitePool, id: u8) -> Result<String, LockError> {
    Ok("swapped".into())
}

#[tokio::test]
async fn each_spelling_replays_the_others_result_from_redis() {
    let fleet = Fleet::start(1);
    let (old, new) = tokio::join!(fleet.patient_manager(), fleet.patient_manager());
    old.scope(old_pay(1)).await.unwrap();
    new.scope(new_pay(2)).await.unwrap();
    assert_eq!(new.scope(new_pay(1)).await.unwrap(), "old_pay");
    assert_eq!(old.scope(old_pay(2)).await.unwrap(), "new_pay");
}

#[tokio::test]
async fn each_spelling_replays_the_others_result_from_the_database() {
    let db = sqlite().await;
    let old = |id| alone().scope(old_debit(db.clone(), id));
    let new = |id| alone().scope(new_debit(db.clone(), id));
    old(1).await.unwrap();
    new(2).await.unwrap();
    assert_eq!(new(1).await.unwrap(), "old_debit");
    assert_eq!(old(2).await.unwrap(), "new_debit");
}

#[tokio::test]
async fn both_spellings_lock_both_keys() {
    let db = sqlite().await;
    for key in ["account:7", "debit:1"] {
        let locks = alone();
        let _held = locks.lock(key).acquire().await.unwrap();
        let old = locks.scope(old_debit(db.clone(), 1)).await;
        let new = locks.scope(new_debit(db.clone(), 1)).await;
        assert!(old.unwrap_err().is_busy() && new.unwrap_err().is_busy());
    }
}

#[tokio::test]
async fn conflicts_are_logged_with_a_rate_limit_and_without_the_key() {
    logs::capture();
    let db = sqlite().await;
    alone().scope(swapped(db.clone(), 0)).await.unwrap();
    for id in 1..=20 {
        let error = alone().scope(swapped(db.clone(), id)).await.unwrap_err();
        assert_matches!(error, LockError::Conflict { .. });
    }
    let log = logs::captured();
    let is_report = |line: &&str| line.starts_with("INFO message=call rejected");
    let lines: Vec<_> = log.lines().filter(is_report).collect();
    assert!((1..10).contains(&lines.len()), "{log}");
    assert!(lines[0].contains("::swapped") && !lines[0].contains("account"));
}

/// The order's result is in Redis, from before its function got `transaction` and a second key.
#[tokio::test]
async fn a_result_is_not_given_to_the_callers_that_wait_for_another_of_its_keys() {
    let (fleet, db) = (Fleet::start(1).behind_proxies(), sqlite().await);
    let locks = fleet.patient_manager().await;
    let order = locks.lock("order:1").ttl(TTL).remember(HOUR);
    let stored = order.run(|_| async { Ok::<_, ()>(1) });
    stored.await.unwrap().unwrap();
    // The delay lets the refund queue while the order waits for its response.
    fleet.proxies()[0].set(Mode::Delay {
        requests: Duration::ZERO,
        answers: Duration::from_millis(50),
    });
    let pay = async |lock: LockRequest| {
        let lock = lock.ttl(TTL).wait(TTL).remember(HOUR).request(&1);
        let lock = lock.redis_is_optional().transaction(&db);
        let paid = lock.run(|_, _| Box::pin(async { Ok::<_, ()>(2) }));
        paid.await.unwrap().unwrap().value
    };

    let order = pay(locks.lock_all(["order:1", "refund:1"]));
    let refund = pay(locks.lock("refund:1"));
    assert_eq!(tokio::join!(biased; order, refund), (1, 2));
}
