//! Requests to a Cluster or a server with Redis replicas take their own route, and report a deleted lock too.

use super::{TTL, manager, replicas};
use lock_runtime::{LockManager, NodeSpec};
use lock_tests::{Cluster, DEADLINE, RedisServer};
use std::time::Duration;

const NODE_TIMEOUT: Duration = Duration::from_secs(10);

async fn assert_reports(locks: &LockManager, server: &RedisServer) {
    let acquire = |key| locks.lock(key).ttl(TTL).wait(DEADLINE).acquire();
    let renewed = acquire("{k}renewed").await.unwrap();
    let released = acquire("{k}released").await.unwrap();
    server.flush();
    renewed.extend().await.unwrap();
    assert_eq!(locks.stats().lost, 1);
    released.release().await.unwrap_err();
    assert_eq!(locks.stats().lost, 2);
}

#[tokio::test]
async fn in_a_cluster() {
    let cluster = Cluster::start().await;
    assert_reports(&manager(cluster.url(), NODE_TIMEOUT), cluster.owner_of("k")).await;
}

#[tokio::test]
async fn with_a_redis_replica() {
    let (primary, _replicas) = replicas::start(1).await;
    let node = NodeSpec::from(primary.url()).replicas(1);
    assert_reports(&manager(node, NODE_TIMEOUT), &primary).await;
}
