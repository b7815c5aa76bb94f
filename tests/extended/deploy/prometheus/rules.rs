//! The alerts fire when they should, and have what an operator needs.

use super::{documents, files, list, read, repository, rules, text};
use lock_tests::prometheus::promtool;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Output;
use tempfile::TempDir;

/// The rule of each alert, by name.
fn alerts() -> BTreeMap<String, Value> {
    let mut alerts = BTreeMap::new();
    for rule in rules() {
        if let Some(name) = rule["alert"].as_str().map(str::to_owned) {
            let previous = alerts.insert(name.clone(), rule);
            assert_eq!(previous, None, "{name} exists twice");
        }
    }
    assert!(alerts.len() >= 20, "{alerts:?}");
    alerts
}

fn run_promtool(words: &[&str], files: &[PathBuf]) -> Output {
    let output = promtool().args(words).args(files).output();
    output.expect("promtool can be started")
}

#[track_caller]
fn assert_success(output: &Output) {
    assert!(output.status.success(), "{}", text_of(output));
}

fn text_of(output: &Output) -> String {
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    stdout.into_owned() + &stderr
}

#[test]
fn promtool_accepts_the_rules_and_the_configuration() {
    assert_success(&run_promtool(&["check", "rules"], &files("rules")));
    // Another test reads the configuration for Kubernetes.
    let configuration = repository("deploy/prometheus/prometheus.yml");
    assert_success(&run_promtool(&["check", "config"], &[configuration]));
}

#[test]
fn the_tests_of_the_rules_pass() {
    assert_success(&run_promtool(&["test", "rules"], &files("tests")));
}

/// If a `for:` is halved or doubled, a test of its alert fails. Each test gets only the rules that it needs, because
/// promtool evaluates all rules at each step.
#[test]
fn the_tests_of_the_rules_notice_a_changed_duration() {
    let (rules, test_files) = (rules(), documents("tests"));
    let delayed: Vec<_> = rules
        .iter()
        .filter(|rule| rule["for"].is_string())
        .collect();
    assert!(delayed.len() > 10, "{delayed:?}");
    for alert in delayed {
        let name = text(&alert["alert"]);
        let duration = humantime::parse_duration(text(&alert["for"]));
        let seconds = duration.expect("the duration is valid").as_secs();
        let passes = |test: &Value, seconds: u64| {
            let mut changed = alert.clone();
            changed["for"] = json!(format!("{seconds}s"));
            test_passes(test, &with_recordings(changed, &rules))
        };
        // The rules are evaluated every 15 seconds, so the half is rounded down to that.
        let mut unnoticed = vec![seconds / 30 * 15, seconds * 2];
        for test in tests_that_fire(name, &test_files) {
            assert!(
                passes(&test, seconds),
                "{name} fails without a change: {test}"
            );
            unnoticed.retain(|seconds| passes(&test, *seconds));
            if unnoticed.is_empty() {
                break;
            }
        }
        assert!(unnoticed.is_empty(), "{name}: {unnoticed:?} s");
    }
}

/// One file for each test in which the alert fires, without the cases of other alerts.
/// A series such as `0x40` needs quotes in the original, or YAML reads it as a number.
fn tests_that_fire(alert: &str, files: &[Value]) -> Vec<Value> {
    let mut found = Vec::new();
    for file in files {
        for test in list(&file["tests"]) {
            let cases = test["alert_rule_test"].as_array().into_iter().flatten();
            let cases: Vec<_> = cases.filter(|case| case["alertname"] == alert).collect();
            if cases.iter().any(|it| !list(&it["exp_alerts"]).is_empty()) {
                let mut test = test.clone();
                test["alert_rule_test"] = json!(cases);
                test["promql_expr_test"] = json!([]);
                found.push(json!({
                    "rule_files": ["rules.json"],
                    "evaluation_interval": file["evaluation_interval"],
                    "tests": [test],
                }));
            }
        }
    }
    found
}

/// The recording rules that an alert reads, and then the alert.
fn with_recordings(alert: Value, rules: &[Value]) -> Vec<Value> {
    let mut needed = vec![alert];
    for rule in rules.iter().rev() {
        let is_read = |name| needed.iter().any(|it| text(&it["expr"]).contains(name));
        if rule["record"].as_str().is_some_and(is_read) {
            needed.insert(0, rule.clone());
        }
    }
    needed
}

fn test_passes(test: &Value, rules: &[Value]) -> bool {
    let folder = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let rules = json!({"groups": [{"name": "all", "rules": rules}]});
    for (name, content) in [("rules.json", &rules), ("test.json", test)] {
        std::fs::write(folder.path().join(name), content.to_string())
            .expect("the folder is writable");
    }
    run_promtool(&["test", "rules"], &[folder.path().join("test.json")])
        .status
        .success()
}

#[test]
fn each_alert_has_a_test_where_it_fires_and_one_where_it_does_not() {
    let mut tested: BTreeMap<String, [bool; 2]> = BTreeMap::new();
    for file in documents("tests") {
        for test in list(&file["tests"]) {
            for case in test["alert_rule_test"].as_array().into_iter().flatten() {
                let fires = !list(&case["exp_alerts"]).is_empty();
                tested
                    .entry(text(&case["alertname"]).to_owned())
                    .or_default()[usize::from(fires)] = true;
            }
        }
    }
    for name in alerts().keys() {
        assert_eq!(tested.get(name), Some(&[true, true]), "{name}");
    }
    assert_eq!(tested.len(), alerts().len());
}

#[test]
fn each_alert_has_a_severity_a_description_and_a_section_in_the_runbook() {
    let page = read(&repository("deploy/runbook.md")).to_lowercase();
    for (name, rule) in alerts() {
        let severity = text(&rule["labels"]["severity"]);
        assert!(["page", "ticket"].contains(&severity), "{name}: {severity}");
        for part in ["summary", "description"] {
            assert!(!text(&rule["annotations"][part]).is_empty(), "{name}");
        }
        let anchor = format!("deploy/runbook.md#{}", name.to_lowercase());
        let url = text(&rule["annotations"]["runbook_url"]);
        assert!(url.ends_with(&anchor), "{name}: {url}");
        let section = format!("### {}\n\n*{severity}.*", name.to_lowercase());
        assert!(page.contains(&section), "the runbook lacks {section:?}");
    }
}

#[test]
fn rules_only_use_documented_metrics() {
    let documented = read(&repository("docs/operations/telemetry.md"));
    for rule in rules() {
        for metric in metrics_in(text(&rule["expr"])) {
            assert!(documented.contains(&format!("`{metric}`")), "{metric}");
        }
    }
}

/// The metrics of the library in an expression. Prometheus adds a suffix to the name of a histogram, which is removed
/// here.
fn metrics_in(expression: &str) -> Vec<&str> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let words = expression.split(|c| !is_name(c));
    let ours = words.filter(|word| word.starts_with("lock_"));
    let base = |word| {
        let suffixes = ["_bucket", "_count", "_sum"];
        let base = suffixes
            .iter()
            .find_map(|suffix| str::strip_suffix(word, suffix));
        base.unwrap_or(word)
    };
    ours.map(base).collect()
}
