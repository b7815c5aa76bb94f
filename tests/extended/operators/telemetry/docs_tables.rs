//! The tables of `docs/operations/telemetry.md` are complete. Neither they nor `docs/operations/log-events.md` contain anything
//! that does not exist.

use crate::operators::telemetry::metrics_recorder;
use crate::operators::telemetry::scenario::{SECRET, run_everything};
use crate::operators::telemetry::trace_recorder::TraceRecorder;
use crate::operators::{read, repository};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use tracing::Level;

const TELEMETRY: &str = "docs/operations/telemetry.md";

/// The cells of the table below a heading, without the header of the table.
fn table(path: &str, heading: &str) -> Vec<Vec<String>> {
    let page = read(&repository(path));
    let (_, below) = page
        .split_once(&format!("\n## {heading}\n"))
        .unwrap_or_else(|| panic!("{path} has no heading {heading:?}"));
    let lines = below.lines().take_while(|line| !line.starts_with("## "));
    let rows = lines.filter(|line| line.starts_with('|')).skip(2);
    let rows = rows.map(|row| {
        let cells = row.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().to_owned()).collect()
    });
    let rows: Vec<_> = rows.collect();
    assert!(!rows.is_empty(), "there is no table below {heading:?}");
    rows
}

/// The texts in backticks.
fn quoted(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// The kind and the labels of each metric. A label has its values, if the table lists them.
type Metrics = BTreeMap<String, (String, BTreeMap<String, BTreeSet<String>>)>;

fn documented_metrics() -> Metrics {
    let rows = table(TELEMETRY, "Metrics").into_iter().map(|row| {
        let [metric, kind, labels, _] = &row[..] else {
            panic!("unexpected columns: {row:?}");
        };
        let labels = labels.split(", ").map(|label| {
            let (label, values) = label.split_once('=').unwrap_or((label, ""));
            let values = quoted(values).into_iter().map(str::to_owned);
            (quoted(label)[0].to_owned(), values.collect())
        });
        (
            quoted(metric)[0].to_owned(),
            (kind.clone(), labels.collect()),
        )
    });
    rows.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_docs_match_the_emitted_telemetry_and_keys_only_appear_at_debug_level() {
    let (recorder, nodes) = run_everything().await;
    super::payments::cause_every_outcome().await;
    super::endings::check_each(&recorder).await;
    check_metrics(&nodes);
    check_spans(&recorder);
    check_events(&recorder);
    let span = recorder.calls("unused").pop().expect("it has a span");
    assert_eq!(span.fields["outcome"], "done");
}

#[test]
fn each_histogram_has_rising_buckets() {
    let mut histograms = documented_metrics();
    histograms.retain(|_, (kind, _)| kind.starts_with("histogram"));
    let buckets: BTreeMap<_, _> = lock_runtime::buckets::ALL.iter().copied().collect();
    assert!(histograms.keys().eq(buckets.keys()), "{buckets:?}");
    for (name, bounds) in buckets {
        assert!(bounds.is_sorted_by(|low, high| low < high), "{name}");
    }
}

/// The table has exactly the metrics and labels that were emitted and described.
fn check_metrics(nodes: &[String]) {
    let mut emitted: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for (metric, labels) in metrics_recorder::used() {
        let known_labels = emitted.entry(metric).or_default();
        for (label, value) in labels {
            known_labels.entry(label).or_default().insert(value);
        }
    }
    let descriptions = metrics_recorder::descriptions();
    let docs = documented_metrics();
    let names = |all: Vec<&String>| all.into_iter().cloned().collect::<Vec<_>>();
    assert_eq!(
        names(docs.keys().collect()),
        names(emitted.keys().collect()),
        "documented metrics and emitted ones"
    );
    assert_eq!(
        names(docs.keys().collect()),
        names(descriptions.keys().collect()),
        "documented metrics and described ones"
    );
    for (metric, (kind, labels)) in &docs {
        let description = &descriptions[metric];
        let unit = match description.unit {
            Some(metrics::Unit::Seconds) => ", seconds",
            None => "",
            Some(unit) => panic!("OpenTelemetry may rename {metric}, because it has {unit:?}"),
        };
        assert_eq!(*kind, format!("{}{unit}", description.kind), "{metric}");
        assert_eq!(
            metric.ends_with("_total"),
            description.kind == "counter",
            "{metric}"
        );
        assert_eq!(
            metric.ends_with("_seconds"),
            unit == ", seconds",
            "{metric}"
        );
        let emitted = &emitted[metric];
        assert!(labels.keys().eq(emitted.keys()), "{metric}: {emitted:?}");
        for (label, values) in labels {
            match &**label {
                "name" | "prefix" | "db" => assert!(values.is_empty()),
                "lock_node" => {
                    let found = &emitted[label];
                    assert!(nodes.iter().any(|node| found.contains(node)), "{found:?}");
                }
                _ => assert_eq!(*values, emitted[label], "{metric}, {label}"),
            }
        }
    }
    for (metric, labels) in metrics_recorder::all() {
        for (_, value) in labels {
            assert!(!value.contains(SECRET), "{metric}: {value}");
        }
    }
}

fn check_spans(recorder: &TraceRecorder) {
    let rows = table(TELEMETRY, "The span");
    let fields: BTreeSet<_> = rows.iter().map(|row| quoted(&row[0])[0]).collect();
    let outcome = rows.iter().find(|row| row[0] == "`outcome`");
    let outcomes: BTreeSet<_> = quoted(&outcome.expect("the table has this row")[2])
        .into_iter()
        .collect();
    let mut seen = BTreeSet::new();
    for span in recorder.spans() {
        assert_eq!(span.name, "distributed_lock");
        assert_eq!((span.level, span.target), (Level::INFO, "lock_runtime"));
        assert_eq!(
            span.declared.iter().copied().collect::<BTreeSet<_>>(),
            fields
        );
        assert!(span.is_closed, "{span:?}");
        seen.insert(span.fields["outcome"].clone());
    }
    assert!(
        seen.iter().map(|outcome| &**outcome).eq(outcomes),
        "{seen:?}"
    );
}

/// The level, the message, and the fields of an event.
type EventRow = (String, String, BTreeSet<String>);

fn events_in_code() -> BTreeSet<EventRow> {
    let mut in_code = BTreeSet::new();
    let mut folders = vec![repository("lock-runtime/src")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the folder is readable") {
            let path = entry.expect("the folder is readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                // `log_run!` adds two fields, and chooses between two levels.
                for call in ["log!(info, name, due,", "log!(debug, name, due,"] {
                    in_code.extend(events_in(&read(&path).replace("log_run!(self,", call)));
                }
            }
        }
    }
    in_code
}

#[test]
fn each_listed_event_is_in_the_source_code() {
    let in_code = events_in_code();
    for row in table("docs/operations/log-events.md", "Events") {
        let [level, message, _] = &row[..] else {
            panic!("unexpected columns: {row:?}");
        };
        let matches = |text: &str| match message.strip_suffix(" …") {
            Some(start) => text.starts_with(start),
            None => text == message,
        };
        let exists = in_code.iter().any(|it| it.0 == *level && matches(&it.1));
        assert!(exists, "not in the code: {row:?}");
    }
}

fn check_events(recorder: &TraceRecorder) {
    let in_code = events_in_code();
    let mut events_with_key = 0;
    let events = recorder.events().into_iter();
    for event in events.filter(|event| event.target.starts_with("lock_runtime")) {
        let text = event.message();
        let fields = event.fields.keys().filter(|field| **field != "message");
        let fields: BTreeSet<_> = fields.map(|field| (*field).to_owned()).collect();
        let matches = |(level, message, declared): &&EventRow| {
            *level == event.level.to_string()
                && match message.split_once('…') {
                    Some((begin, end)) => text.starts_with(begin) && text.ends_with(end),
                    None => text == message,
                }
                && *declared == fields
        };
        assert!(in_code.iter().any(|row| matches(&row)), "{event:?}");
        let has_key = event.fields.values().any(|value| value.contains(SECRET));
        assert!(!has_key || event.level >= Level::DEBUG, "{event:?}");
        events_with_key += usize::from(has_key);
    }
    assert!(events_with_key > 0, "no event at the level DEBUG has a key");
    for message in [
        "lock not acquired: too many lock nodes are unavailable",
        "lock not acquired: the lock nodes are overloaded",
        "lock refused",
        "lock renewal failed, retrying",
        "lock renewed again",
        "lock lost",
        "lock release was not confirmed",
        "lock taken by force",
        "function stopped: its lock was lost",
        "lock acquired",
        "lock not acquired",
    ] {
        assert!(recorder.has(message), "{message}: never logged");
    }
}

/// The events in the text of a source file.
fn events_in(source: &str) -> Vec<EventRow> {
    let mut events = Vec::new();
    for level in ["trace", "debug", "info", "warn", "error"] {
        assert!(
            !source.contains(&format!("tracing::{level}!(")),
            "use `log!({level}, …)`, which contains a panic of the logger"
        );
    }
    let calls = ["log!(", "log_or_print!("].map(|call| source.match_indices(call));
    for (at, call) in calls.into_iter().flatten() {
        let line = source[..at].rsplit('\n').next().unwrap_or_default();
        if line.trim_start().starts_with("//") {
            continue;
        }
        let mut arguments = arguments(&source[at + call.len()..]);
        let level = arguments.remove(0);
        let (message, fields) = arguments.split_last().expect("an event has a message");
        let fields = fields.iter().filter(|field| !field.starts_with("target:"));
        let fields = fields.map(|field| {
            let name = field.split('=').next().unwrap_or(field);
            name.trim().trim_start_matches(['%', '?']).to_owned()
        });
        events.push((
            level.to_uppercase(),
            message_text(message),
            fields.collect(),
        ));
    }
    events
}

/// The arguments of a macro. The source begins after the opening parenthesis.
fn arguments(source: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    let (mut depth, mut in_string, mut escaped) = (0, false, false);
    for character in source.chars() {
        if in_string {
            in_string = character != '"' || escaped;
            escaped = character == '\\' && !escaped;
        } else {
            match character {
                '"' => in_string = true,
                '(' => depth += 1,
                ')' if depth == 0 => break,
                ')' => depth -= 1,
                ',' if depth == 0 => {
                    all.push(String::new());
                    continue;
                }
                _ => {}
            }
        }
        all.last_mut().expect("not empty").push(character);
    }
    let all = all.iter().map(|argument| argument.trim().to_owned());
    all.filter(|argument| !argument.is_empty()).collect()
}

/// The message of a string literal. Everything from the first to the last value is replaced with `…`, as in the table.
fn message_text(literal: &str) -> String {
    let text = literal.trim_matches('"');
    let lines = text.split("\\\n").map(str::trim_start);
    let text = lines.collect::<Vec<_>>().concat();
    match (text.find('{'), text.rfind('}')) {
        (Some(begin), Some(end)) => format!("{}…{}", &text[..begin], &text[end + 1..]),
        _ => text,
    }
}
