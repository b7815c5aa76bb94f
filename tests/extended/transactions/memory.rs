//! What `remember` with a transaction leaves in Redis.

use super::*;
use lock_runtime::distributed_lock;
use lock_tests::{Fleet, RedisServer};
use std::assert_matches;

#[distributed_lock(key = "pay:{key}", ttl = "30s", wait = "15s", remember = "1h", request = (), database = db, transaction = tx, name = "pay")]
async fn pay(db: PgPool, key: u32) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[distributed_lock(key = "pay:{key}", ttl = "30s", remember = "1h", request = (), lease = _lease, database = db, transaction = tx, name = "pay")]
async fn pay_with_lease(db: PgPool, key: u32) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[tokio::test]
async fn only_a_function_with_a_lease_leaves_a_token_and_needs_room() {
    let fleet = Fleet::of([RedisServer::options().argument("--maxmemory", "16mb")]);
    let ((_postgres, db), locks) = (start().await, fleet.patient_manager().await);
    locks.scope(pay(db.clone(), 1)).await.unwrap();
    fleet.assert_no_keys("*pay*").await;
    locks.scope(pay_with_lease(db.clone(), 2)).await.unwrap();
    let server = &fleet.servers()[0];
    assert_eq!(server.keys("*:fence").len(), 1);

    let ballast = "x".repeat(100_000);
    for key in 0..105 {
        let _: String = server.command(&["SET", &format!("ballast:{key}"), &ballast]);
    }
    let error = lock_error(locks.scope(pay_with_lease(db.clone(), 3)).await);
    assert_matches!(error, LockError::NodesFull { .. });
    assert_eq!(locks.scope(pay(db, 3)).await.unwrap(), 2);
}

#[tokio::test]
async fn a_result_that_too_few_nodes_have_is_settled_and_a_cleared_one_is_not_returned() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(3));
    let locks = fleet.patient_manager().await;
    let before = locks.lock("pay:1").ttl(TTL).remember(HOUR);
    let stored = before.run(|_| async { Ok::<_, ()>(7) }).await;
    stored.unwrap().unwrap();
    let result = "{pay:1}:lock-result";
    let all_have_it = || fleet.nodes_with(result) == 3;
    lock_tests::eventually(lock_tests::DEADLINE, "all nodes have it", all_have_it).await;
    let _: u64 = fleet.servers()[0].command(&["DEL", result]);
    fleet.servers()[1].kill();
    // The first manager still knows the result.
    let locks = fleet.patient_manager().await;
    assert_eq!(locks.scope(pay(db.clone(), 1)).await.unwrap(), 7);
    assert_eq!(rows(&postgres), "0");
    locks.clear_result("pay:1").await.unwrap();
    assert_eq!(locks.scope(pay(db, 1)).await.unwrap(), 0);
}
