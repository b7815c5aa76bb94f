//! What managed services do differently. Local servers and proxies imitate them.

mod commands;
mod connecting;
mod credentials;
mod identity;
mod trust;

use super::{TTL, assert_refused, try_cycle};
use lock_runtime::{LockManager, NodeSpec};
use lock_tests::{DEADLINE, eventually, logs};
use std::time::Duration;

fn manager(node: impl Into<NodeSpec>) -> LockManager {
    super::manager(node, Duration::from_secs(5))
}

fn config_error(node: impl Into<NodeSpec>) -> String {
    LockManager::builder()
        .prefix("")
        .node(node)
        .build()
        .expect_err("invalid")
        .to_string()
}

async fn logged(text: &str) {
    eventually(DEADLINE, text, || logs::captured().contains(text)).await;
}
