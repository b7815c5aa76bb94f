//! Rules for the services: their list of nodes, their access to the nodes, and their shutdown.

use super::values::{containers, has_labels, list, number, pods_labels, text};
use super::{Rendered, clients, has_shop, nodes, replicas};
use serde_json::Value;

/// The example `payments` shuts down within this number of seconds.
pub(crate) const PAYMENTS_SHUTDOWN: u64 = 23;

/// The example `cron` gives a running job this number of seconds.
const CRON_SHUTDOWN: u64 = 25;

/// The seconds that a release on five nodes takes at most, with a large reserve.
const RELEASE: u64 = 2;

pub(super) fn lock_nodes_are_complete(rendered: &Rendered) -> Vec<String> {
    let expected: Vec<String> = (0..replicas(nodes(rendered)))
        .map(|n| format!("redis://shop:$(LOCK_PASSWORD)@lock-redis-{n}.lock-redis:6379"))
        .collect();
    let expected = expected.join(",");
    let clients = clients(rendered);
    let mut violations = Vec::new();
    if clients.len() + 1 != rendered.workloads().count() {
        violations.push("a workload has no LOCK_NODES".to_owned());
    }
    for (workload, list) in clients {
        if list != expected {
            violations.push(format!("{} has {list}", workload["metadata"]["name"]));
        }
    }
    violations
}

/// Kubernetes only replaces `$(NAME)` if the variable `NAME` comes earlier in the list.
pub(super) fn variables_are_set(rendered: &Rendered) -> Vec<String> {
    let mut violations = Vec::new();
    for container in rendered.workloads().flat_map(containers) {
        let variables = list(&container["env"]);
        let names: Vec<&str> = variables.iter().map(|it| text(&it["name"])).collect();
        let values = variables.iter().map(|it| text(&it["value"])).enumerate();
        let words = list(&container["command"])
            .iter()
            .chain(list(&container["args"]));
        let words = words.map(|word| (names.len(), text(word)));
        for (position, value) in values.chain(words) {
            let used = value.split("$(").skip(1);
            for name in used.filter_map(|rest| rest.split(')').next()) {
                if !names[..position].contains(&name) {
                    violations.push(format!("{}: {name}", container["name"]));
                }
            }
        }
    }
    violations
}

pub(super) fn network_admits_the_clients(rendered: &Rendered) -> Vec<String> {
    let Some(policy) = rendered.find("NetworkPolicy", "lock-redis") else {
        return vec!["no NetworkPolicy".to_owned()];
    };
    let spec = &policy["spec"];
    let mut violations = Vec::new();
    if !has_labels(
        pods_labels(nodes(rendered)),
        &spec["podSelector"]["matchLabels"],
    ) {
        violations.push("the NetworkPolicy selects other pods".to_owned());
    }
    let is_client = |workload: &Value| pods_labels(workload)["lock-redis-client"] == "true";
    let clients = clients(rendered);
    for workload in rendered.workloads() {
        let has_list = clients.iter().any(|(client, _)| *client == workload);
        if has_list != is_client(workload) {
            violations.push(format!(
                "{} needs both LOCK_NODES and the label of the clients, or neither",
                workload["metadata"]["name"]
            ));
        }
    }
    violations
}

pub(super) fn shutdown_has_time(rendered: &Rendered) -> Vec<String> {
    if !has_shop(rendered) {
        return Vec::new();
    }
    let grace = |name: &str| {
        let pod = &rendered.get("Deployment", name)["spec"]["template"]["spec"];
        number(&pod["terminationGracePeriodSeconds"])
    };
    let container = |name: &str| containers(rendered.get("Deployment", name)).next();
    let payments = container("payments").unwrap_or(&Value::Null);
    let pause = &payments["lifecycle"]["preStop"]["exec"]["command"];
    let pause = if pause[0] == "sleep" {
        text(&pause[1]).parse().unwrap_or(0)
    } else {
        0
    };
    let mut violations = Vec::new();
    if pause == 0 || pause + PAYMENTS_SHUTDOWN >= grace("payments") {
        violations.push(format!(
            "payments needs {pause} + {PAYMENTS_SHUTDOWN} s and has {} s",
            grace("payments")
        ));
    }
    if CRON_SHUTDOWN + RELEASE >= grace("cron") {
        violations.push(format!(
            "cron needs {CRON_SHUTDOWN} + {RELEASE} s and has {} s",
            grace("cron")
        ));
    }
    violations
}
