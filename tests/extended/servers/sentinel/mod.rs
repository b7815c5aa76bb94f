//! A Sentinel group is one node: locks follow its primary, and two servers never have a vote at the same time.
//!
//! Most tests use real sentinels. Rare behaviour of sentinels is simulated with `FakeSentinel`.

mod behind_tls;
mod failover;
mod sentinels;

use super::{TTL, try_cycle};
use lock_runtime::{LockManager, NodeSpec};
use lock_tests::RedisServer;
use lock_tests::fleet::is_server_key;
use std::time::Duration;

fn manager(node: impl Into<NodeSpec>) -> LockManager {
    super::manager(node, Duration::from_secs(1))
}

/// The keys of a server, except for the one that stores its right to vote.
fn lock_keys(server: &RedisServer) -> Vec<String> {
    let mut keys = server.keys("*");
    keys.retain(|key| !is_server_key(key));
    keys
}
