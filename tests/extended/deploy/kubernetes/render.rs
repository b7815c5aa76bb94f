//! The output of `kubectl kustomize` for a directory under `deploy/kubernetes`.

use crate::operators::{parse_yaml, read, repository};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Each directory that can be applied.
pub(crate) const DIRECTORIES: [&str; 6] = [
    "nodes",
    "overlays/five",
    "overlays/single",
    "base",
    "overlays/dev",
    "overlays/production",
];

/// The objects of one directory.
#[derive(Clone)]
pub(crate) struct Rendered(pub(crate) Vec<Value>);

impl Rendered {
    pub(crate) fn of(directory: &str) -> Self {
        Self(parse_yaml(&yaml(directory)))
    }

    pub(crate) fn kind(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    pub(crate) fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.kind(kind)
            .find(|object| object["metadata"]["name"] == name)
    }

    pub(crate) fn get(&self, kind: &str, name: &str) -> &Value {
        self.find(kind, name)
            .unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    pub(crate) fn get_mut(&mut self, kind: &str, name: &str) -> &mut Value {
        let mut objects = self.0.iter_mut();
        let found = objects.find(|object| {
            let full_name = object["metadata"]["name"].as_str().unwrap_or_default();
            // The names of ConfigMaps end with a hash.
            let matches = full_name == name || kind == "ConfigMap" && full_name.starts_with(name);
            object["kind"] == kind && matches
        });
        found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// The objects that create pods. For a `CronJob`, this is the template of its jobs.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &Value> {
        let has_pods = |object: &&Value| object["spec"]["template"]["spec"].is_object();
        self.0
            .iter()
            .map(|object| object.pointer("/spec/jobTemplate").unwrap_or(object))
            .filter(has_pods)
    }
}

pub(crate) fn yaml(directory: &str) -> String {
    kustomize(&repository("deploy/kubernetes").join(directory))
}

/// The overlay that the README shows, with this optional component and these services.
pub(crate) fn documented_overlay(component: &str, services: &str) -> String {
    let page = read(&repository("deploy/kubernetes/README.md"));
    let block = page.split("```").find_map(|it| it.strip_prefix("yaml\n"));
    let block = block.expect("the page shows an overlay");
    overlay(&block.replace("monitoring", component), services)
}

/// Renders `overlays/mine` in a copy of `deploy`.
pub(crate) fn overlay(kustomization: &str, services: &str) -> String {
    let copy = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let copied = Command::new("cp")
        .arg("-R")
        .arg(repository("deploy"))
        .arg(copy.path())
        .status();
    assert!(copied.expect("cp is installed").success());
    let mine = copy.path().join("deploy/kubernetes/overlays/mine");
    fs::create_dir_all(&mine).expect("the folder is writable");
    fs::write(mine.join("kustomization.yaml"), kustomization).expect("the folder is writable");
    fs::write(mine.join("services.yaml"), services).expect("the folder is writable");
    kustomize(&mine)
}

fn kustomize(path: &Path) -> String {
    let output = Command::new(kubectl()).arg("kustomize").arg(path).output();
    let output = output.expect(
        "this test needs kubectl 1.29 or later: run `scripts/test --tools kubectl`, or set LOCK_KUBECTL",
    );
    let warnings = String::from_utf8_lossy(&output.stderr);
    // Users would see each warning when they apply the manifests.
    assert!(
        output.status.success() && warnings.is_empty(),
        "{}: {}\n{warnings}",
        path.display(),
        output.status
    );
    String::from_utf8(output.stdout).expect("the output is UTF-8")
}

/// `$LOCK_KUBECTL`, or else the `kubectl` that `scripts/setup` installs under `target`, or else `kubectl` on the `PATH`.
fn kubectl() -> PathBuf {
    let installed = repository("target/conda/kubectl/bin/kubectl");
    let chosen = std::env::var_os("LOCK_KUBECTL").map(PathBuf::from);
    chosen
        .or(installed.exists().then_some(installed))
        .unwrap_or_else(|| "kubectl".into())
}
