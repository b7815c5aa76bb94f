//! Rules for all pods: evictions, metrics and volumes.

use super::values::{containers, has_labels, list, number, pods_labels, text};
use super::{Rendered, replicas};
use serde_json::Value;

pub(super) fn evictions_are_limited(rendered: &Rendered) -> Vec<String> {
    let several = rendered
        .workloads()
        .filter(|workload| replicas(workload) > 1);
    let is_limited = |workload: &&Value| {
        rendered.kind("PodDisruptionBudget").any(|budget| {
            let selector = &budget["spec"]["selector"]["matchLabels"];
            has_labels(pods_labels(workload), selector) && budget["spec"]["maxUnavailable"] == 1
        })
    };
    let unlimited = several.filter(|workload| !is_limited(workload));
    unlimited
        .map(|workload| workload["metadata"]["name"].to_string())
        .collect()
}

pub(super) fn metrics_are_found(rendered: &Rendered) -> Vec<String> {
    let mut violations = Vec::new();
    for workload in rendered.workloads() {
        let name = text(&workload["metadata"]["name"]);
        if !["lock-redis", "payments", "cron"].contains(&name) {
            continue;
        }
        let annotations = &workload["spec"]["template"]["metadata"]["annotations"];
        let port = text(&annotations["prometheus.io/port"])
            .parse()
            .unwrap_or(0u64);
        let mut ports = containers(workload).flat_map(|it| list(&it["ports"]));
        let listens = ports.any(|it| number(&it["containerPort"]) == port);
        if annotations["prometheus.io/scrape"] != "true" || !listens {
            violations.push(format!("{name}: {annotations}"));
        }
    }
    violations
}

pub(super) fn mounted_volumes_exist(rendered: &Rendered) -> Vec<String> {
    let mut violations = Vec::new();
    for workload in rendered.workloads() {
        let volumes = list(&workload["spec"]["template"]["spec"]["volumes"]);
        let claims = list(&workload["spec"]["volumeClaimTemplates"]);
        let mut names: Vec<&Value> = volumes.iter().map(|volume| &volume["name"]).collect();
        names.extend(claims.iter().map(|claim| &claim["metadata"]["name"]));
        for container in containers(workload) {
            for mount in list(&container["volumeMounts"]) {
                if !names.contains(&&mount["name"]) {
                    violations.push(format!("{}: {}", container["name"], mount["name"]));
                }
            }
        }
        for map in volumes
            .iter()
            .filter_map(|volume| volume["configMap"]["name"].as_str())
        {
            if rendered.find("ConfigMap", map).is_none() {
                violations.push(format!("ConfigMap {map}"));
            }
        }
    }
    violations
}
