//! The overlays that users build from the components, and the upgrade of an installation.

use super::node::Node;
use super::render::{Rendered, documented_overlay, overlay};
use super::rules::values::{containers, has_labels, list, pods_labels, text};
use crate::operators::{parse_yaml, read, repository, run_with_input};
use serde_json::{Value, json};
use std::process::Command;

const SERVICES: &str = include_str!("services.yaml");

fn variables(workload: &Value, container: usize) -> &[Value] {
    list(&workload["spec"]["template"]["spec"]["containers"][container]["env"])
}

#[test]
fn labelled_workloads_get_the_same_variables_and_keep_their_own() {
    for (nodes, count) in [("../../nodes/list", 5), ("../single", 1)] {
        let mine =
            format!("resources: [{nodes}, services.yaml]\ncomponents: [../../components/clients]");
        let rendered = Rendered(parse_yaml(&overlay(&mine, SERVICES)));
        let worker = rendered.get("StatefulSet", "worker");
        let shared = variables(worker, 0);
        let names: Vec<_> = shared.iter().map(|it| text(&it["name"])).collect();
        assert_eq!(
            names,
            ["LOCK_PASSWORD", "LOCK_NODES", "LOCK_PREFIX", "LOCK_HOLDER"]
        );
        assert_eq!(text(&shared[1]["value"]).split(',').count(), count);

        let web = rendered.get("Deployment", "web");
        for client in [worker, web, rendered.get("Job", "migration")] {
            assert!(variables(client, 0).ends_with(shared), "{client}");
            assert_eq!(pods_labels(client)["lock-redis-client"], "true");
        }
        let own = variables(web, 0).iter().filter(|it| it["value"] == "mine");
        assert_eq!(own.count(), 2);
        assert_eq!(variables(web, 1), [] as [Value; 0]);
        let mail = rendered.get("Deployment", "mail");
        assert!(variables(mail, 0).is_empty() && pods_labels(mail).is_null());
    }
}

/// Kubernetes refuses a change of these fields. Overlays of users may patch a variable by its index.
#[test]
fn released_installations_can_be_upgraded_in_place() {
    let disk = json!([{
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}},
    }]);
    let mut ssd = disk.clone();
    ssd[0]["spec"]["storageClassName"] = json!("ssd");
    for (directory, claims) in [
        ("base", disk),
        ("overlays/production", ssd),
        ("overlays/dev", Value::Null),
    ] {
        let rendered = Rendered::of(directory);
        let nodes = &rendered.get("StatefulSet", "lock-redis")["spec"];
        assert_eq!(nodes["volumeClaimTemplates"], claims);
        assert_eq!(nodes["serviceName"], "lock-redis");
        assert_eq!(nodes["podManagementPolicy"], "Parallel");
        let selector = |name: &str| json!({"matchLabels": {"app.kubernetes.io/name": name}});
        assert_eq!(nodes["selector"], selector("lock-redis"));
        for name in ["payments", "cron"] {
            let service = rendered.get("Deployment", name);
            assert_eq!(service["spec"]["selector"], selector(name));
            assert_eq!(variables(service, 0)[1]["name"], "LOCK_NODES");
            assert_eq!(
                variables(service, 0)[2],
                json!({"name": "LOCK_PREFIX", "value": "shop:"})
            );
        }
    }
}

#[test]
fn monitoring_has_the_rules_and_the_dashboard_and_scrapes_each_pod_once() {
    let folder = repository("deploy/kubernetes/components/monitoring");
    let generated = run_with_input(Command::new("sh").arg(folder.join("generate.sh")), "");
    let is_current = generated == read(&folder.join("rules.yaml"));
    assert!(
        is_current,
        "run `sh generate.sh >rules.yaml` in {}",
        folder.display()
    );

    let mine = "resources: [../../base]\ncomponents: [../../components/monitoring]";
    let rendered = Rendered(parse_yaml(&overlay(mine, "")));
    let names = ["alerts", "recording", "redis"];
    let files = names.map(|name| read(&repository(&format!("deploy/prometheus/rules/{name}.yml"))));
    let rules =
        names.map(|name| rendered.get("PrometheusRule", &format!("lock-{name}"))["spec"].clone());
    assert_eq!(parse_yaml(&files.join("---\n")), rules);
    for object in rendered
        .kind("PrometheusRule")
        .chain(rendered.kind("PodMonitor"))
    {
        assert_eq!(
            object["metadata"]["labels"]["release"],
            "kube-prometheus-stack"
        );
    }
    let dashboard = rendered.get("ConfigMap", "lock-dashboard");
    assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
    assert_eq!(
        dashboard["data"]["lock-runtime.json"],
        read(&repository("deploy/grafana/dashboard.json"))
    );

    for workload in rendered.workloads() {
        let labels = pods_labels(workload);
        let monitors = rendered.kind("PodMonitor").map(|monitor| &monitor["spec"]);
        let mut jobs = Vec::new();
        for monitor in monitors.filter(|it| has_labels(labels, &it["selector"]["matchLabels"])) {
            for endpoint in list(&monitor["podMetricsEndpoints"]) {
                let mut ports = containers(workload).flat_map(|it| list(&it["ports"]));
                if ports.any(|port| port["name"] == endpoint["port"]) {
                    jobs.push(&labels[text(&monitor["jobLabel"])]);
                }
            }
        }
        assert_eq!(jobs, [&workload["metadata"]["name"]]);
    }
}

#[test]
fn valkey_starts_and_permits_its_native_release() {
    let mut rendered = Rendered(parse_yaml(&documented_overlay("valkey", "")));
    rendered.get_mut("StatefulSet", "lock-redis")["spec"]["replicas"] = json!(1);
    let node = &Node::start_all(&rendered)[0];
    assert_eq!(node.command(&["SET", "shop:k", "me"]).as_deref(), Ok("OK"));
    assert_eq!(
        node.command(&["DELIFEQ", "shop:k", "me"]).as_deref(),
        Ok("1")
    );
}

#[test]
fn a_single_node_writes_each_lock_to_a_volume() {
    let rendered = Rendered::of("overlays/single");
    let claims = &rendered.get("StatefulSet", "lock-redis")["spec"]["volumeClaimTemplates"];
    assert_eq!(claims[0]["metadata"]["name"], "data");
    let nodes = Node::start_all(&rendered);
    assert_eq!(nodes.len(), 1);
    let words = json!([
        "sh",
        "/etc/lock-redis/probe.sh",
        "cli",
        "config",
        "get",
        "appendfsync"
    ]);
    let setting = run_with_input(&mut nodes[0].pod.command("redis", &words), "");
    assert_eq!(setting, "appendfsync\nalways\n");
}
