//! An enclosing lock is lost during the commit.

use super::*;
use lock_runtime::distributed_lock;
use std::assert_matches;

#[distributed_lock(key = "pay", ttl = "30s", database = db, transaction = tx)]
#[distributed_lock(key = "account", ttl = "3s")]
async fn stacked(db: PgPool) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[distributed_lock(key = "pay", ttl = "30s", remember = "1h", request = (), database = db, transaction = tx, name = "pay")]
#[distributed_lock(key = "other", ttl = "30s")]
#[distributed_lock(key = "account", ttl = "3s", on_cancel = finish)]
async fn stacked_in_tasks(db: PgPool) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[distributed_lock(key = "pay", ttl = "30s", database = db, transaction = tx)]
async fn pay(db: PgPool) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[distributed_lock(key = "account", ttl = "3s")]
async fn calls_pay(db: PgPool) -> Result<i64, Error> {
    pay(db).await?;
    panic!("a body has continued without its lock")
}

/// Takes the lock `account` from the call while its commit waits.
async fn lose_during_commit(
    call: impl AsyncFn(PgPool) -> Result<i64, Error>,
) -> Result<i64, Error> {
    let ((postgres, db), locks) = (start().await, alone());
    let gate = hold_commits(&postgres, &db).await;
    let (outcome, ()) = tokio::join!(locks.scope(call(db.clone())), async {
        until(&postgres, WAITING, "1").await;
        lose(&locks, "account").await;
        gate.commit().await.unwrap();
    });
    until(&postgres, "SELECT count(*) FROM ledger", "1").await;
    outcome
}

async fn lose(locks: &LockManager, key: &str) {
    drop(locks.force_release(key).await.unwrap());
    let is_lost = || locks.stats().lost > 0;
    lock_tests::eventually(lock_tests::DEADLINE, "the lock is lost", is_lost).await;
}

#[tokio::test]
async fn the_attributes_of_one_function_deliver_its_result() {
    assert_eq!(lose_during_commit(stacked).await.unwrap(), 0);
    assert_eq!(lose_during_commit(stacked_in_tasks).await.unwrap(), 0);
}

#[tokio::test]
async fn another_function_is_stopped_with_commit_unknown() {
    let error = lock_error(lose_during_commit(calls_pay).await);
    assert_matches!(error, LockError::CommitUnknown { .. });
}

#[tokio::test]
async fn a_loss_after_the_commit_has_returned_is_only_a_loss() {
    let ((_postgres, db), locks) = (start().await, alone());
    let outer = locks.lock("account").ttl(Duration::from_secs(3));
    let outer = outer.run(|_| async {
        pay(db).await.unwrap();
        lose(&locks, "account").await;
        std::future::pending::<()>().await;
    });
    let error = locks.scope(outer).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
}

#[tokio::test]
async fn a_leader_that_loses_its_lock_in_a_commit_leads_again() {
    let ((postgres, db), locks) = (start().await, alone());
    let gate = hold_commits(&postgres, &db).await;
    let leader = locks.lead("account").ttl(Duration::from_secs(3));
    let leader = locks.scope(leader.run(|_| {
        let lock = locks.lock("item").ttl(TTL).wait_forever().transaction(&db);
        lock.run(|tx, _| Box::pin(book(tx, "account", "")))
    }));
    let (ended, ()) = tokio::join!(leader, async {
        until(&postgres, WAITING, "1").await;
        lose(&locks, "account").await;
        gate.commit().await.unwrap();
    });
    assert_eq!(ended.unwrap().unwrap().unwrap(), 1);
}
