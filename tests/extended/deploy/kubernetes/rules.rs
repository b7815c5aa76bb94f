//! Rules for the manifests: values that have to match each other, or the library.

mod clients;
mod nodes;
mod pods;
pub(crate) mod values;
mod violations;

pub(crate) use clients::PAYMENTS_SHUTDOWN;

use crate::deploy::kubernetes::render::{DIRECTORIES, Rendered, documented_overlay};
use crate::operators::parse_yaml;
use lock_runtime::{LockError, LockManager};
use serde_json::Value;
use std::assert_matches;
use std::time::Duration;
use values::{containers, environment, number, text};

/// The default `max_ttl` of the library, in seconds. The services do not change it.
const MAX_TTL: u64 = 60;

/// Returns the violations of a rule.
type Rule = fn(&Rendered) -> Vec<String>;

const RULES: &[(&str, Rule)] = &[
    (
        "LOCK_NODES lists every node",
        clients::lock_nodes_are_complete,
    ),
    ("node names resolve", nodes::names_resolve),
    (
        "variables are set before they are used",
        clients::variables_are_set,
    ),
    (
        "a rollout waits until the vote of a node counts",
        nodes::rollout_waits_for_votes,
    ),
    (
        "nodes run on different machines",
        nodes::machines_are_different,
    ),
    (
        "memory is enough for the data and a copy",
        nodes::memory_is_enough,
    ),
    ("one pod is evicted at a time", pods::evictions_are_limited),
    (
        "the clients have the label of the NetworkPolicy",
        clients::network_admits_the_clients,
    ),
    (
        "services have time to shut down",
        clients::shutdown_has_time,
    ),
    (
        "the Redis user is the documented one",
        nodes::user_is_the_documented_one,
    ),
    ("Prometheus finds the metrics", pods::metrics_are_found),
    ("mounted volumes exist", pods::mounted_volumes_exist),
];

#[test]
fn the_manifests_follow_every_rule() {
    let ours = DIRECTORIES.map(|directory| (directory, Rendered::of(directory)));
    let documented = Rendered(parse_yaml(&documented_overlay("one-node", "")));
    for (directory, rendered) in ours.into_iter().chain([("README.md", documented)]) {
        for (name, rule) in RULES {
            let violations = rule(&rendered);
            assert!(violations.is_empty(), "{directory}: {name}: {violations:?}");
        }
    }
}

#[tokio::test]
async fn the_manifests_use_the_default_max_ttl_of_the_library() {
    let locks = LockManager::in_memory();
    let acquire = async |seconds| {
        let request = locks.lock("k").ttl(Duration::from_secs(seconds));
        request.extend(false).acquire().await.map(drop)
    };
    assert!(acquire(MAX_TTL).await.is_ok());
    let longer = acquire(MAX_TTL + 1).await;
    assert_matches!(longer, Err(LockError::InvalidTtl { .. }));
}

fn nodes(rendered: &Rendered) -> &Value {
    rendered.get("StatefulSet", "lock-redis")
}

fn replicas(workload: &Value) -> u64 {
    number(&workload["spec"]["replicas"])
}

/// Some rules do not apply to a single node.
fn is_quorum(rendered: &Rendered) -> bool {
    replicas(nodes(rendered)) > 1
}

fn has_shop(rendered: &Rendered) -> bool {
    rendered.find("Deployment", "payments").is_some()
}

fn redis(rendered: &Rendered) -> &Value {
    containers(nodes(rendered))
        .find(|container| container["name"] == "redis")
        .unwrap_or(&Value::Null)
}

/// The files of the `ConfigMap` for the nodes.
fn files(rendered: &Rendered) -> &Value {
    let map = rendered.kind("ConfigMap").next();
    map.map_or(&Value::Null, |map| &map["data"])
}

/// The workloads that have `LOCK_NODES`, and its value.
fn clients(rendered: &Rendered) -> Vec<(&Value, &str)> {
    let nodes = |workload| {
        let mut all = containers(workload).filter_map(|it| environment(it, "LOCK_NODES"));
        all.next().map(|variable| text(&variable["value"]))
    };
    rendered
        .workloads()
        .filter_map(|workload| Some((workload, nodes(workload)?)))
        .collect()
}
