//! Reads values of a manifest. A missing value is empty or 0, so that a rule can report it.

use serde_json::Value;

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The init containers and the normal ones.
pub(crate) fn containers(workload: &Value) -> impl Iterator<Item = &Value> {
    let pod = &workload["spec"]["template"]["spec"];
    list(&pod["initContainers"])
        .iter()
        .chain(list(&pod["containers"]))
}

pub(crate) fn environment<'a>(container: &'a Value, name: &str) -> Option<&'a Value> {
    list(&container["env"]).iter().find(|it| it["name"] == name)
}

pub(crate) fn pods_labels(workload: &Value) -> &Value {
    &workload["spec"]["template"]["metadata"]["labels"]
}

/// Whether the selector matches. An empty selector would match everything, which is always a mistake here.
pub(crate) fn has_labels(labels: &Value, selector: &Value) -> bool {
    let expected = selector.as_object().filter(|expected| !expected.is_empty());
    expected.is_some_and(|expected| expected.iter().all(|(name, value)| labels[name] == *value))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mebibytes(pub(crate) u64);

impl Mebibytes {
    /// Parses `96mb` of Redis and `256Mi` of Kubernetes.
    pub(crate) fn of(text: &str) -> Self {
        let number = text.strip_suffix("mb").or(text.strip_suffix("Mi"));
        Self(number.and_then(|it| it.parse().ok()).unwrap_or_default())
    }
}
