//! The procedures of `deploy/runbook.md`, tested with real servers. The correct way keeps one holder for each lock. The
//! mistakes that the runbook warns of lead to two holders.
//!
//! A manager stands for a process of a service, with the list of nodes that it was started with.

mod data_loss;
mod fencing;
mod manual_deletion;
mod max_ttl;
mod moving;
mod one_to_three;
mod operator;
mod page;
mod replace;
mod resize;
mod upgrade;

use crate::operators::builder_with;
use lock_runtime::{Lease, LockError, LockManager, LockManagerBuilder, Vote};
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually, eventually_async, ready};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// A TTL that does not expire during a test. The default `max_ttl` allows it.
const LONG: Duration = Duration::from_secs(40);

/// A process with these nodes. Its long timeout keeps a busy machine from looking like an outage.
fn process<'a>(servers: impl IntoIterator<Item = &'a RedisServer>) -> LockManagerBuilder {
    let urls = servers.into_iter().map(RedisServer::url);
    builder_with(urls).node_timeout(Duration::from_secs(5))
}

/// A process with a short `max_ttl`, so that a test can wait until it is over.
fn process_with_max_ttl<'a>(
    servers: impl IntoIterator<Item = &'a RedisServer>,
    max_ttl: Duration,
) -> LockManagerBuilder {
    let timeout = (max_ttl / 3).min(Duration::from_secs(5));
    process(servers).node_timeout(timeout).max_ttl(max_ttl)
}

async fn start(process: LockManagerBuilder) -> LockManager {
    let locks = process.build().expect("the configuration is valid");
    ready(&locks).await;
    locks
}

/// Starts a process with the nodes of a fleet that have these indexes.
async fn start_with(fleet: &Fleet, nodes: &[usize]) -> LockManager {
    start(process(nodes.iter().map(|&node| &fleet.servers()[node]))).await
}

/// Waits until each Redis replica has its primary's data, and then makes it independent.
async fn finish_copying(copies: &[RedisServer]) {
    for copy in copies {
        eventually(2 * DEADLINE, "the copy is complete", || {
            let info: String = copy.command(&["INFO", "replication"]);
            info.contains("master_link_status:up")
        })
        .await;
        copy.command::<()>(&["REPLICAOF", "NO", "ONE"]);
    }
}

/// Lets another client hold the lock on these nodes. So the next caller does not get it there.
fn occupy<'a>(servers: impl IntoIterator<Item = &'a RedisServer>, key: &str) {
    for server in servers {
        let _: String = server.command(&["SET", key, "another client", "PX", "60000"]);
        server.reset_command_stats();
    }
}

/// Undoes [`occupy`] after each server has refused the lock. A call returns as soon as the others have granted it.
async fn vacate<'a>(servers: impl IntoIterator<Item = &'a RedisServer>, key: &str) {
    for server in servers {
        eventually(DEADLINE, "the server has refused the lock", || {
            let stats = server.command_stats();
            stats.contains_key("set") || stats.contains_key("evalsha")
        })
        .await;
        assert_eq!(server.get(key).as_deref(), Some("another client"));
        let _: u64 = server.command(&["DEL", key]);
    }
}

/// The time until the vote of a node counts again, if the error contains it.
fn time_without_vote(error: &LockError, node: &str) -> Option<Duration> {
    let mut votes = error.votes().iter();
    match votes.find(|vote| &*vote.node == node)?.vote {
        Vote::Abstains(remaining) => Some(remaining),
        _ => None,
    }
}

/// Waits for the lock, even during an outage.
async fn acquire_in_time(locks: &LockManager, key: &str, ttl: Duration) -> Lease {
    let request = locks.lock(key).ttl(ttl).wait(DEADLINE);
    request.acquire().await.expect("the lock is free in time")
}

/// Retries until the lock `k` is free. At first, the vote of the restarted node must not count.
async fn acquire_after_restart(
    locks: &LockManager,
    restarted: &RedisServer,
    ttl: Duration,
    stopped: Instant,
) -> Lease {
    let node = restarted.name();
    let had_no_vote = Cell::new(false);
    let deadline = DEADLINE.saturating_sub(stopped.elapsed());
    let lease = eventually_async(deadline, "the lock is free", || async {
        let result = locks.lock("k").ttl(ttl).acquire().await;
        if let Err(error) = &result
            && time_without_vote(error, &node).is_some()
        {
            had_no_vote.set(true);
        }
        result
    });
    let lease = lease.await;
    assert!(had_no_vote.get(), "the vote of {node} counted at once");
    lease
}
