//! The manifests of `deploy/kubernetes`. The tests have no cluster, so they run the containers as normal processes.
//!
//! - [`render`]: the output of `kubectl kustomize`
//! - [`rules`]: values that have to match, within the manifests and with the library
//! - [`pod`]: runs the containers and the probes of a pod
//! - [`node`]: lock nodes: start, restart, users, passwords and probes
//! - [`service`]: the example services, from the first request to the shutdown
//! - [`components`]: an overlay of a user, and the upgrade of an installation
//! - [`lockctl`]: the commands of the runbook, and the `CronJob`
//! - [`procedures`]: the commands that build the images, and that stop and restart the services
//! - [`compose`]: the nodes of `compose.yaml`

mod components;
mod compose;
mod lockctl;
mod node;
mod pod;
mod procedures;
mod render;
mod rules;
mod service;

use crate::operators::run_with_input;
use lock_tests::processes::python;
use render::{DIRECTORIES, documented_overlay, yaml};

/// The oldest version with `minDomains` in a topology spread, and the oldest and newest version that are still
/// maintained.
const KUBERNETES: [&str; 3] = ["1.30", "1.34", "1.37"];

#[test]
fn the_manifests_match_the_schemas_of_kubernetes() {
    let all = DIRECTORIES.map(yaml).join("---\n");
    let errors = schema_errors(&format!("{all}---\n{}", documented_overlay("valkey", "")));
    assert_eq!(errors, "");
}

#[test]
fn every_schema_rejects_an_unknown_field() {
    let manifests = yaml("overlays/five");
    let broken = manifests.replacen("minReadySeconds:", "minReadySecond:", 1);
    assert_ne!(broken, manifests);
    let errors = schema_errors(&broken);
    let found = errors.matches("'minReadySecond' was unexpected").count();
    assert_eq!(found, KUBERNETES.len(), "{errors}");
}

/// One line for each object and version that do not match. An object without a schema is an error too.
fn schema_errors(manifests: &str) -> String {
    let mut command = python(&["kubernetes_validate"]);
    command
        .args(["-c", include_str!("validate.py")])
        .args(KUBERNETES);
    run_with_input(&mut command, manifests)
}
