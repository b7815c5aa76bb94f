//! URLs that were written for redis-rs or fred can take a lock.

use super::{TTL, manager};
use lock_tests::{Cluster, RedisServer, SentinelDeployment, cycle, ready};
use std::time::Duration;

async fn assert_takes_a_lock(url: &str) {
    let locks = manager(url, Duration::from_secs(1));
    ready(&locks).await;
    cycle(&locks, "k", TTL).await;
}

#[tokio::test]
async fn a_redis_rs_url_with_a_protocol_takes_a_lock() {
    let server = RedisServer::start();
    assert_takes_a_lock(&format!("{}?protocol=resp3", server.url())).await;
}

/// The first host is down, so the cluster can only be found through the `node` option.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fred_cluster_url_takes_a_lock() {
    let cluster = Cluster::start().await;
    let down = RedisServer::start();
    down.kill();
    let (first, second) = (down.name(), cluster.servers()[1].name());
    assert_takes_a_lock(&format!("redis-cluster://{first}?node={second}&replicas=0")).await;
}

#[tokio::test]
async fn a_fred_sentinel_url_takes_a_lock() {
    let options = SentinelDeployment::options().sentinel_login("locks", "pw");
    let watched = options.start().await;
    let group = watched.group();
    let primary = &group.servers()[0];
    let login = primary
        .url()
        .replace("redis://", "")
        .replace(&primary.name(), "");
    let hosts: Vec<_> = watched.sentinels().iter().map(RedisServer::name).collect();
    let url = format!(
        "redis-sentinel://{login}{}?node={}&sentinelServiceName={}&sentinelUsername=locks&sentinelPassword=pw&replicas=0",
        hosts[0],
        hosts[1..].join("&node="),
        group.name(),
    );
    assert_takes_a_lock(&url).await;
}
