//! The response to a renewal counts even if it arrives after `node_timeout`.

use super::replicas;
use lock_runtime::{Lease, LockManager, LockManagerBuilder, NodeSpec};
use lock_tests::{Cluster, DEADLINE, RedisServer, eventually, ready};
use std::time::{Duration, Instant};

const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const TTL: Duration = Duration::from_secs(30);

/// The lease's age at its renewal, and so the time that the renewal adds.
const AGE: Duration = Duration::from_secs(4);

/// Returns a lease that only the test renews.
async fn aged_lease(builder: LockManagerBuilder) -> Lease {
    let locks = builder.node_timeout(NODE_TIMEOUT).build().unwrap();
    ready(&locks).await;
    let lease = locks.lock("k").ttl(TTL).extend(false).acquire().await;
    tokio::time::sleep(AGE).await;
    lease.unwrap()
}

async fn renew_late(lease: &Lease, server: &RedisServer) {
    server.pause();
    let error = lease.extend().await.unwrap_err();
    assert!(error.to_string().contains("no answer in 3s"), "{error}");
    server.resume();
}

fn end(lease: &Lease) -> Instant {
    Instant::now() + lease.remaining()
}

async fn assert_counts(builder: LockManagerBuilder, server: &RedisServer) {
    let lease = aged_lease(builder).await;
    let before = end(&lease);
    renew_late(&lease, server).await;
    eventually(DEADLINE, "the lease is extended", || {
        end(&lease) > before + AGE / 2
    })
    .await;
    assert!(
        lease.remaining() + NODE_TIMEOUT < TTL,
        "validity starts at the request"
    );
}

#[tokio::test]
async fn on_a_single_server() {
    let server = RedisServer::start();
    assert_counts(
        LockManager::builder().prefix("").node(server.url()),
        &server,
    )
    .await;
}

#[tokio::test]
async fn in_a_cluster() {
    let cluster = Cluster::start().await;
    assert_counts(cluster.builder(), cluster.owner_of("k")).await;
}

#[tokio::test]
async fn with_a_redis_replica() {
    let (primary, _replicas) = replicas::start(1).await;
    let node = NodeSpec::from(primary.url()).replicas(1);
    assert_counts(LockManager::builder().prefix("").node(node), &primary).await;
}

#[tokio::test]
async fn not_without_the_required_redis_replica() {
    let (primary, replicas) = replicas::start(1).await;
    let node = NodeSpec::from(primary.url()).replicas(1);
    let lease = aged_lease(LockManager::builder().prefix("").node(node)).await;
    let before = end(&lease);
    replicas[0].kill();
    renew_late(&lease, &primary).await;
    // This renewal's `WAIT` cannot end before that of the late one.
    lease.extend().await.unwrap_err();
    assert!(end(&lease) < before + AGE / 2);
}

#[tokio::test]
async fn a_late_refusal_ends_the_lease() {
    let server = RedisServer::start();
    let lease = aged_lease(LockManager::builder().prefix("").node(server.url())).await;
    server.command::<()>(&["SET", "k", "another client"]);
    renew_late(&lease, &server).await;
    let lost = tokio::time::timeout(DEADLINE, lease.lost()).await;
    lost.expect("the lease ends before it expires");
}
