//! The files of `deploy/prometheus` and `deploy/grafana`, tested with a real Prometheus.

mod dashboard;
mod relabeling;
mod rules;
mod scrape;

use crate::operators::{parse_yaml, read, repository};
use serde_json::Value;
use std::path::PathBuf;

/// The files of a directory under `deploy/prometheus`, sorted by name.
fn files(directory: &str) -> Vec<PathBuf> {
    let directory = repository("deploy/prometheus").join(directory);
    let entries = std::fs::read_dir(directory).expect("the directory exists");
    let paths = entries.map(|entry| entry.expect("the directory is readable").path());
    let mut files: Vec<_> = paths.collect();
    files.sort();
    files
}

/// The content of each of these files.
fn documents(directory: &str) -> Vec<Value> {
    let texts: Vec<_> = files(directory).iter().map(|file| read(file)).collect();
    let documents = parse_yaml(&texts.join("\n---\n"));
    assert_eq!(documents.len(), texts.len(), "{directory}");
    documents
}

/// All rules of all files.
fn rules() -> Vec<Value> {
    let files = documents("rules").into_iter();
    let groups = files.flat_map(|file| list(&file["groups"]).to_owned());
    groups
        .flat_map(|group| list(&group["rules"]).to_owned())
        .collect()
}

#[track_caller]
fn list(value: &Value) -> &[Value] {
    value.as_array().expect("the value is a list")
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("the value is a text")
}
