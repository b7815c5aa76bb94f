//! The metrics of the lock nodes.

use crate::operators::telemetry::metrics_recorder::{self, counter, gauge, samples};
use lock_runtime::LockManager;
use lock_tests::{Cluster, DEADLINE, Disk, Fleet, Mode, RedisServer, SentinelDeployment};
use lock_tests::{cycle, eventually, eventually_async, ready};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(8);

/// The gauges `lock_node_up` and `lock_node_votes` of a node.
fn up_and_votes(node: &str) -> (Option<f64>, Option<f64>) {
    let labels = [("lock_node", node)];
    (
        gauge("lock_node_up", &labels),
        gauge("lock_node_votes", &labels),
    )
}

async fn wait_for_up_and_votes(node: &str, up: f64, votes: f64) {
    eventually(DEADLINE, "the gauges have these values", || {
        let values = up_and_votes(node);
        if values == (Some(up), Some(votes)) {
            Ok(())
        } else {
            Err(format!("{node}: up and votes are {values:?}"))
        }
    })
    .await;
}

fn failures(node: &str, kind: &str) -> u64 {
    let failures = counter(
        "lock_node_failures_total",
        &[("lock_node", node), ("kind", kind)],
    );
    failures.expect("the counter starts at zero")
}

#[tokio::test]
async fn the_gauges_show_a_killed_node_and_a_restarted_one() {
    metrics_recorder::install();
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.builder().max_ttl(Duration::from_mins(1)).build();
    let locks = locks.expect("the configuration is valid");
    let nodes: Vec<_> = fleet.servers().iter().map(RedisServer::name).collect();
    for node in &nodes {
        assert!(
            up_and_votes(node).0.is_some(),
            "a new manager has no gauge for {node}"
        );
    }
    ready(&locks).await;
    for node in &nodes {
        wait_for_up_and_votes(node, 1.0, 1.0).await;
    }
    cycle(&locks, "k", TTL).await;
    for node in &nodes {
        eventually(DEADLINE, "an acquire and a release are measured", || {
            samples("lock_node_round_trip_seconds", &[("lock_node", node)]).len() >= 2
        })
        .await;
        let all = samples("lock_node_round_trip_seconds", &[("lock_node", node)]);
        assert!(all.iter().all(|time| (0.0..15.0).contains(time)), "{all:?}");
        for kind in ["timeout", "connection", "refused"] {
            assert_eq!(failures(node, kind), 0, "{node}: {kind}");
        }
    }

    let [killed, ..] = fleet.servers() else {
        panic!("no servers");
    };
    killed.kill();
    wait_for_up_and_votes(&nodes[0], 0.0, 0.0).await;
    eventually_async(DEADLINE, "the failures are counted", || async {
        cycle(&locks, "k", TTL).await;
        failures(&nodes[0], "connection") > 0
    })
    .await;
    assert_eq!(failures(&nodes[1], "connection"), 0);

    killed.restart(Disk::Lose).await;
    wait_for_up_and_votes(&nodes[0], 1.0, 0.0).await;

    drop(locks);
    for node in &nodes {
        wait_for_up_and_votes(node, 0.0, 0.0).await;
    }
}

#[tokio::test]
async fn a_silent_node_is_not_up_and_causes_timeouts() {
    metrics_recorder::install();
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_millis(100))
        .build();
    let locks = locks.expect("the configuration is valid");
    ready(&locks).await;
    let silent = &fleet.proxies()[0];
    wait_for_up_and_votes(&silent.name(), 1.0, 1.0).await;
    silent.set(Mode::HoldAnswers);
    eventually_async(DEADLINE, "the timeout is counted", || async {
        // On a busy machine, the other nodes may be slow too, so the call may fail.
        drop(locks.lock("k").ttl(TTL).acquire().await);
        failures(&silent.name(), "timeout") > 0
    })
    .await;
    wait_for_up_and_votes(&silent.name(), 0.0, 0.0).await;
    silent.set(Mode::Pass);
    wait_for_up_and_votes(&silent.name(), 1.0, 1.0).await;
}

/// For example, a service may build a new manager before it drops the old one.
#[tokio::test]
async fn a_manager_corrects_the_gauges_that_a_dropped_one_has_cleared() {
    metrics_recorder::install();
    let fleet = Fleet::start(1);
    let (first, second) = (fleet.ready_manager().await, fleet.ready_manager().await);
    let node = fleet.servers()[0].name();
    let votes = || samples("lock_node_votes", &[("lock_node", &node)]);
    // A new manager writes 0 too. That must be over before the drop.
    let started = votes().len();
    let settled = eventually(DEADLINE, "both managers report the vote", || {
        let values = votes();
        values[started..]
            .ends_with(&[1.0, 1.0])
            .then_some(values.len())
    })
    .await;
    drop(first);
    eventually(DEADLINE, "the dropped manager clears the gauges", || {
        votes()[settled..].contains(&0.0)
    })
    .await;
    wait_for_up_and_votes(&node, 1.0, 1.0).await;
    drop(second);
    wait_for_up_and_votes(&node, 0.0, 0.0).await;
}

/// The label `lock_node` has the same name as in errors.
async fn assert_one_series(url: String, servers: impl Iterator<Item = &RedisServer>) {
    let locks = LockManager::builder()
        .prefix("")
        .node(url)
        .node_timeout(Duration::from_secs(1))
        .build()
        .expect("the URL is valid");
    ready(&locks).await;
    let inspection = locks.inspect("k").await.expect("the key is valid");
    let [node] = &*inspection.nodes else {
        panic!("{inspection}");
    };
    wait_for_up_and_votes(&node.node, 1.0, 1.0).await;
    cycle(&locks, "k", TTL).await;
    let labels = [("lock_node", &*node.node)];
    eventually(DEADLINE, "round trips are measured", || {
        samples("lock_node_round_trip_seconds", &labels).len() >= 2
    })
    .await;
    for server in servers {
        server.kill();
    }
    wait_for_up_and_votes(&node.node, 0.0, 0.0).await;
    let outage = locks.lock("k").ttl(TTL).acquire().await;
    assert!(outage.expect_err("all servers are down").is_outage());
    eventually(DEADLINE, "the failure is counted", || {
        failures(&node.node, "connection") > 0
    })
    .await;
}

#[tokio::test]
async fn a_cluster_has_the_metrics_of_one_node() {
    metrics_recorder::install();
    let cluster = Cluster::start().await;
    assert_one_series(cluster.url(), cluster.servers().iter()).await;
}

#[tokio::test]
async fn a_sentinel_group_has_the_metrics_of_one_node() {
    metrics_recorder::install();
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    assert_one_series(watched.url(group), group.servers().iter()).await;
}
