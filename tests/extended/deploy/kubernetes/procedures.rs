//! The commands that build the images, and that stop and restart the services. The tests have no Docker and no cluster.

use crate::operators::{read, repository, run_with_input};
use std::process::Command;
use tempfile::TempDir;

/// A function stands in for Docker. It prints the paths that a build would read.
#[test]
fn the_images_are_built_from_the_sources_and_not_from_the_copy_of_deploy() {
    const DOCKER: &str =
        r#"docker() { for last; do :; done; realpath -e "$3" "$last/Cargo.lock"; }"#;
    let page = read(&repository("deploy/kubernetes/README.md"));
    let builds = page.lines().filter(|it| it.starts_with("docker build"));
    let builds: Vec<_> = builds.collect();
    assert_eq!(builds.len(), 2);
    let elsewhere = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    for build in builds {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{DOCKER}\n{build}")]);
        shell.env("CLONE", repository("")).current_dir(&elsewhere);
        let paths = run_with_input(&mut shell, "");
        assert!(paths.contains("/Dockerfile\n"), "{build}: {paths}");
    }
}

/// The pods of a Job end by themselves, and a `CronJob` reads the Secret for each new pod.
#[test]
fn each_kind_of_client_is_restarted_stopped_and_started() {
    let page = read(&repository("deploy/kubernetes/README.md"));
    let script = read(&repository("deploy/kubernetes/services.sh"));
    let mut restarts = page.lines().filter(|it| it.contains("rollout restart"));
    let restart = restarts.find(|it| it.contains("lock-redis-client=true"));
    let restart = restart.expect("the page restarts the services");
    let (stop, start) = script.split_once("\nstart() {").expect("a function");
    let (_, stop) = stop.split_once("\nstop() {").expect("a function");
    for kind in ["deployment", "statefulset", "daemonset"] {
        assert!(restart.contains(kind), "{kind}: {restart}");
    }
    for kind in ["deployment", "statefulset", "daemonset", "cronjob"] {
        assert!(stop.contains(kind) && start.contains(kind), "{kind}");
    }
    assert!(start.contains("--replicas"));
}
