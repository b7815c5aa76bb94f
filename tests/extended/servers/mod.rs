//! Redis servers in all forms: Sentinel, Cluster, TLS and replicas.

mod certificates;
mod client_urls;
mod cluster;
mod connections;
mod frozen_markers;
mod gate;
mod late_renewals;
mod late_results;
mod managed;
mod promotion;
mod replicas;
mod resent;
mod round_numbers;
mod sentinel;
mod tls;
mod vanished;

use lock_runtime::{LockManager, NodeSpec};
use lock_tests::{DEADLINE, eventually_async};
use std::error::Error;
use std::time::Duration;

/// Long, so that no key expires during a test.
const TTL: Duration = Duration::from_mins(1);

/// A manager with one node.
fn manager(node: impl Into<NodeSpec>, node_timeout: Duration) -> LockManager {
    let builder = LockManager::builder()
        .prefix("")
        .node(node)
        .node_timeout(node_timeout);
    builder.build().expect("a valid configuration")
}

/// Acquires a lock without waiting for it, and releases it.
async fn try_cycle(locks: &LockManager, key: &str) -> Result<(), Box<dyn Error>> {
    let lease = locks.lock(key).ttl(TTL).acquire().await?;
    lease.release().await?;
    Ok(())
}

/// Waits until the lock is refused for this reason.
#[track_caller]
fn assert_refused(locks: &LockManager, reason: &str) -> impl Future<Output = ()> {
    eventually_async(DEADLINE, reason, move || async move {
        let result = locks.lock("k").ttl(TTL).acquire().await;
        let error = result.expect_err(reason);
        assert!(error.is_outage(), "{error}");
        let message = error.to_string();
        if message.contains(reason) {
            Ok(())
        } else {
            Err(message)
        }
    })
}
