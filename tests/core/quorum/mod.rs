//! Which caller gets a lock, and what happens if servers fail.

mod costs;
mod exclusion;
mod fencing;
mod foreign_values;
mod full_memory;
mod late_responses;
mod log_causes;
mod native_release;
mod nodes_down;
mod not_independent;
mod nothing_left;
mod overload;
mod promoted_replica;
mod releases;
mod restarts;
mod second_round;
mod split_votes;
mod unsafe_servers;

use lock_runtime::{Lease, LockError, LockManager, Vote};
use lock_tests::{DEADLINE, RedisServer};
use std::time::{Duration, Instant};

const OTHER_CLIENT: &str = "another client";

/// Another client holds the key on these servers, for longer than any test takes.
fn occupy(servers: &[RedisServer], key: &str) {
    for server in servers {
        let _: String = server.command(&["SET", key, OTHER_CLIENT, "PX", "600000"]);
    }
}

/// For how much longer the node has no vote, according to the error.
fn abstention(error: &LockError, node: &str) -> Option<Duration> {
    let vote = error.votes().iter().find(|vote| &*vote.node == node)?;
    match vote.vote {
        Vote::Abstains(remaining) => {
            let text = vote.to_string();
            assert!(text.contains("counts again in"), "{text}");
            Some(remaining)
        }
        _ => None,
    }
}

/// Asks for the lock `k` until it is granted. Returns the lease, and the times without a vote that the node reported.
///
/// Neither the grant nor the end of a reported time may be earlier than `max_ttl` after `failed`. On a busy machine, the
/// first call can last until the node votes, so the list may be empty.
async fn acquire_after_abstentions(
    manager: impl AsyncFn() -> LockManager,
    node: &str,
    failed: Instant,
    max_ttl: Duration,
) -> (Lease, Vec<Duration>) {
    let mut abstentions = Vec::new();
    loop {
        // The votes are split, so a call may keep asking for as long as its TTL. A short TTL lets it report an abstention.
        let error = match manager().await.lock("k").ttl(max_ttl / 2).acquire().await {
            Ok(lease) => {
                let elapsed = failed.elapsed();
                assert!(elapsed >= max_ttl, "{node} voted after {elapsed:?}");
                return (lease, abstentions);
            }
            Err(error) => error,
        };
        let elapsed = failed.elapsed();
        if let Some(remaining) = abstention(&error, node) {
            // A server counts its uptime in whole seconds, so the library adds one.
            let expected = max_ttl.saturating_sub(elapsed)..=max_ttl + Duration::from_secs(1);
            assert!(expected.contains(&remaining), "after {elapsed:?}: {error}");
            abstentions.push(remaining);
        }
        assert!(elapsed < max_ttl + DEADLINE, "no vote yet: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
