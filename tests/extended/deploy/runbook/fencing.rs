//! Fencing tokens while the list of nodes changes. Each node stores the last token of a lock that it granted.

use super::{LONG, occupy, process, start, start_with, vacate};
use lock_runtime::LockManager;
use lock_tests::{Fleet, RedisServer};
use std::time::{Duration, SystemTime};

/// The clock of the first holder is wrong by this time. So its token is larger than any token that is made from a
/// correct clock.
const AHEAD: Duration = Duration::from_mins(10);

/// The token of a holder that has the lock on a majority without these nodes.
async fn token_without(locks: &LockManager, excluded: &[&RedisServer]) -> u64 {
    occupy(excluded.iter().copied(), "k");
    let request = locks.lock("k").ttl(LONG).fenced(true);
    let lease = request.acquire().await;
    let lease = lease.expect("the lock is free on the other nodes");
    let token = lease.fence().expect("it is fenced");
    vacate(excluded.iter().copied(), "k").await;
    lease.release().await.expect("the lock is released");
    token
}

/// Five servers. A process with the first three has used the lock, and two of them stored its token.
async fn used_with_three_nodes() -> (Fleet, u64) {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let ahead = process(&fleet.servers()[..3]).wall_clock(|| SystemTime::now() + AHEAD);
    let token = token_without(&start(ahead).await, &[&fleet.servers()[2]]).await;
    (fleet, token)
}

#[tokio::test]
async fn tokens_grow_with_each_step_even_if_a_clock_is_wrong() {
    for excluded in 0..4 {
        let (fleet, first) = used_with_three_nodes().await;
        let servers = fleet.servers();
        let four = start_with(&fleet, &[0, 1, 2, 3]).await;
        let mut last = token_without(&four, &[&servers[excluded]]).await;
        assert!(last > first, "{last} after {first}");
        let five = start_with(&fleet, &[0, 1, 2, 3, 4]).await;
        for one in 0..5 {
            for other in one + 1..5 {
                let token = token_without(&five, &[&servers[one], &servers[other]]).await;
                assert!(token > last, "without {one}, {other}: {token} after {last}");
                last = token;
            }
        }
    }
}

/// If no process uses the lock between two steps, the next majority may not know its last token. Then the token depends
/// on the clocks. So the runbook requires a wait between the steps.
#[tokio::test]
async fn a_token_can_be_smaller_if_the_lock_was_not_used_between_two_steps() {
    let (fleet, first) = used_with_three_nodes().await;
    let five = start_with(&fleet, &[0, 1, 2, 3, 4]).await;
    let nodes_with_token = [&fleet.servers()[0], &fleet.servers()[1]];
    let token = token_without(&five, &nodes_with_token).await;
    assert!(token < first, "{token} after {first}");
}
