//! The tools for operators: checks, logs, metrics and spans.

mod check;
mod check_permissions;
mod force_release;
mod inspect;
mod log_crate;
mod logs;
mod permits;
mod telemetry;

use lock_runtime::{LockManager, LockManagerBuilder, NodeSpec, memory};
use lock_tests::processes::python;
use serde_json::Value;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A file or a folder of this repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join(path)
}

pub(crate) fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All documents of a YAML text. Python reads them, because the tests have no YAML parser of their own.
pub(crate) fn parse_yaml(text: &str) -> Vec<Value> {
    const TO_JSON: &str = "
import json, sys, yaml
loader = getattr(yaml, 'CSafeLoader', yaml.SafeLoader)
json.dump([document for document in yaml.load_all(sys.stdin, loader) if document], sys.stdout)
";
    let json = run_with_input(python(&["yaml"]).args(["-c", TO_JSON]), text);
    serde_json::from_str(&json).expect("Python writes JSON")
}

/// Runs a program with this text as its standard input, and returns its output. Panics if the program fails.
pub(crate) fn run_with_input(command: &mut Command, input: &str) -> String {
    let name = command.get_program().display().to_string();
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.unwrap_or_else(|error| panic!("{name}: {error}"));
    let mut stdin = child.stdin.take().expect("standard input is piped");
    let written = stdin.write_all(input.as_bytes());
    written.expect("the program reads its whole input");
    drop(stdin);
    let output = child.wait_with_output().expect("the program ends");
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    let status = output.status;
    assert!(status.success(), "{name}: {status}\n{text}");
    text
}

pub(crate) fn builder_with(
    nodes: impl IntoIterator<Item = impl Into<NodeSpec>>,
) -> LockManagerBuilder {
    let nodes = nodes.into_iter();
    nodes.fold(LockManager::builder().prefix(""), LockManagerBuilder::node)
}

fn embedded_nodes(count: usize) -> Vec<NodeSpec> {
    std::iter::repeat_with(memory).take(count).collect()
}
