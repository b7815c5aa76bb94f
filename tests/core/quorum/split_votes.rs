//! A split vote: no client has a majority of the nodes. Callers get an answer at once, and one of them gets the lock.

use super::occupy;
use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, patient_builder, ready};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_mins(1);

/// This is long, so that a call that waits for it is clearly slower than a call that does not.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

async fn manager(fleet: &Fleet) -> LockManager {
    let locks = fleet.builder().node_timeout(NODE_TIMEOUT).build().unwrap();
    ready(&locks).await;
    locks
}

/// Another client holds half of the nodes, so neither client can have a majority.
#[tokio::test]
async fn a_split_vote_is_reported_at_once() {
    for nodes in [2, 4] {
        let fleet = Fleet::start(nodes);
        let locks = manager(&fleet).await;
        occupy(&fleet.servers()[..nodes / 2], "k");
        let started = Instant::now();
        let error = locks.lock("k").ttl(TTL).acquire().await;
        let error = error.expect_err("half of the nodes are no majority");
        let elapsed = started.elapsed();
        assert!(error.is_busy(), "{nodes}: {error}");
        assert!(elapsed < NODE_TIMEOUT / 2, "{nodes}: {elapsed:?}");
        assert_eq!(locks.stats().split_votes, 1, "{nodes}");
        eventually(DEADLINE, "the other half is free again", || {
            fleet.nodes_with("k") == nodes / 2
        })
        .await;
    }
}

#[tokio::test]
async fn a_lock_on_a_majority_is_busy_and_no_split_vote() {
    let fleet = Fleet::start(3);
    let locks = manager(&fleet).await;
    occupy(&fleet.servers()[1..], "k");
    let error = locks.lock("k").ttl(TTL).acquire().await.expect_err("held");
    assert!(error.is_busy(), "{error}");
    assert_eq!(locks.stats().split_votes, 0);
    eventually(DEADLINE, "the first node is free again", || {
        fleet.nodes_with("k") == 2
    })
    .await;
}

/// Each of the two keys belongs to another client that has crashed.
#[tokio::test]
async fn old_keys_on_a_minority_do_not_block_a_lock() {
    let fleet = Fleet::start(5);
    let locks = manager(&fleet).await;
    for (client, server) in fleet.servers()[..2].iter().enumerate() {
        let owner = format!("crashed client {client}");
        let _: String = server.command(&["SET", "k", &owner, "PX", "60000"]);
    }
    let lease = locks.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
    let lease = lease.expect("three of five nodes are free");
    lease.release().await.expect("released");
    eventually(DEADLINE, "only the old keys remain", || {
        fleet.nodes_with("k") == 2
    })
    .await;
}

/// One client reaches all three nodes, the other one only two of them.
#[tokio::test]
async fn one_of_two_clients_wins_if_they_reach_different_nodes() {
    let fleet = Fleet::start(3).behind_proxies();
    let direct = fleet.servers().iter().map(RedisServer::url);
    let theirs = direct.fold(patient_builder(), LockManagerBuilder::node);
    let theirs = theirs.build().unwrap();
    let ours = fleet.patient_manager().await;
    ready(&theirs).await;
    fleet.proxies()[0].set(Mode::Refuse);
    for round in 0..50 {
        let key = format!("k{round}");
        let request = |locks: &LockManager| locks.lock(&key).ttl(TTL).acquire();
        let (ours, theirs) = tokio::join!(request(&ours), request(&theirs));
        let one_has_won = ours.is_ok() != theirs.is_ok();
        assert!(one_has_won, "round {round}: {ours:?} {theirs:?}");
    }
    fleet.assert_no_keys("*").await;
}
