//! If an operator deletes a lock or all data of a node, a lock can have two holders.

use super::{LONG, occupy, start_with, time_without_vote, vacate};
use lock_runtime::LockError;
use lock_tests::{DEADLINE, Disk, Fleet, Recorder, eventually, eventually_async};
use std::assert_matches;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The first holder notices the loss when a third of its TTL is over, because then it renews the lock.
#[tokio::test]
async fn a_deleted_lock_has_two_holders_until_the_first_one_renews_it() {
    const TTL: Duration = Duration::from_secs(9);
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let (first, second) = (
        start_with(&fleet, &[0, 1, 2]).await,
        start_with(&fleet, &[0, 1, 2]).await,
    );
    let record = Recorder::new();
    let (started, start) = oneshot::channel();
    let call = {
        let record = record.clone();
        let request = first.lock("k").ttl(TTL);
        tokio::spawn(request.run(|_| async move {
            let _inside = record.enter("k", "first");
            started.send(()).expect("the test is waiting");
            std::future::pending::<()>().await;
        }))
    };
    start.await.expect("the lock is free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;
    for server in fleet.servers() {
        assert!(server.command::<bool>(&["DEL", "k"]));
    }
    let deleted = Instant::now();
    let lease = second.lock("k").ttl(TTL).acquire().await;
    let lease = lease.expect("the lock was deleted");
    let inside = record.enter("k", "second");
    assert_eq!(record.holders("k"), ["first", "second"]);

    let ended = tokio::time::timeout(DEADLINE, call).await;
    let result = ended
        .expect("the call ends in time")
        .expect("the task does not panic");
    let overlap = deleted.elapsed();
    assert_matches!(result, Err(LockError::Lost { .. }));
    assert!(
        overlap < TTL * 2 / 3,
        "the first call ended after {overlap:?}, but a renewal is due after {:?}",
        TTL / 3
    );
    assert!(!lease.is_lost());
    drop(inside);
    lease.release().await.expect("the lock is released");
}

/// One flushed node is enough for two holders, because its vote still counts. After a restart, it does not count.
#[tokio::test]
async fn a_flushed_node_grants_a_held_lock_unless_it_is_restarted() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let (first, second) = (
        start_with(&fleet, &[0, 1, 2]).await,
        start_with(&fleet, &[0, 1, 2]).await,
    );
    let [_, b, c] = fleet.servers() else {
        unreachable!("the fleet has three servers")
    };
    for key in ["running", "restarted"] {
        occupy([c], key);
        let request = first.lock(key).ttl(LONG).extend(false);
        let lease = request.acquire().await.expect("free on A and B");
        vacate([c], key).await;
        b.flush();
        if key == "running" {
            let again = second.lock(key).ttl(LONG).acquire().await;
            let again = again.expect("free on B and C");
            assert!(!lease.is_lost(), "the first holder lost the lock");
            again.release().await.expect("the lock is released");
        } else {
            b.restart(Disk::Keep).await;
            eventually_async(DEADLINE, "B answers without a vote", || async {
                let error = second.lock(key).ttl(LONG).acquire().await;
                let error = error.expect_err("only C can grant the lock");
                time_without_vote(&error, &b.name()).ok_or(error)
            })
            .await;
        }
        assert!(!lease.is_lost());
    }
}
