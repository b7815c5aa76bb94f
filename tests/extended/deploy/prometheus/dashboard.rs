//! Checks the Grafana dashboard without Grafana: data sources, tiles and queries.

use super::{list, read, repository, text};
use serde_json::Value;
use std::collections::BTreeSet;

pub(crate) fn dashboard() -> Value {
    serde_json::from_str(&read(&repository("deploy/grafana/dashboard.json")))
        .expect("the dashboard is JSON")
}

/// A query of a panel.
pub(crate) struct Query {
    /// The title of the panel.
    pub(crate) title: String,
    /// The query as Grafana sends it to Prometheus.
    pub(crate) expression: String,
    /// Whether the query must have data now. A rate only has data while calls are made.
    pub(crate) instant: bool,
}

/// The queries of all panels, for all services and names.
pub(crate) fn queries(dashboard: &Value) -> Vec<Query> {
    let queries = |panel: &Value| {
        let title = text(&panel["title"]).to_owned();
        let targets = list(&panel["targets"]).to_owned();
        targets.into_iter().map(move |target| Query {
            title: title.clone(),
            expression: replace_variables(text(&target["expr"])),
            instant: target["instant"] == true && !text(&target["expr"]).contains("rate("),
        })
    };
    panels(dashboard).flat_map(queries).collect()
}

/// Replaces the variables of the dashboard, as Grafana does if "All" is selected.
pub(crate) fn replace_variables(expression: &str) -> String {
    let variables = [
        ("$__rate_interval", "10s"),
        ("$namespace", ".*"),
        ("$job", ".+"),
        ("$name", ".+"),
        ("$redis", "lock-redis"),
    ];
    let replace = |text: String, (name, value): &(&str, &str)| {
        // `$namespace` also begins with `$name`.
        let is_end =
            |rest: &str| !rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let mut parts = text.split(name);
        let mut replaced = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            replaced += if is_end(part) { value } else { name };
            replaced += part;
        }
        replaced
    };
    let expression = variables.iter().fold(expression.to_owned(), replace);
    assert!(!expression.contains('$'), "{expression}");
    expression
}

/// All panels except the headings of rows.
fn panels(dashboard: &Value) -> impl Iterator<Item = &Value> {
    let panels = list(&dashboard["panels"]).iter();
    panels.filter(|panel| panel["type"] != "row")
}

#[test]
fn each_panel_uses_the_selected_prometheus() {
    let dashboard = dashboard();
    let uses_selected = |part: &Value| {
        let source = &part["datasource"];
        source["type"] == "prometheus" && source["uid"] == "${datasource}"
    };
    let mut titles = BTreeSet::new();
    for panel in panels(&dashboard) {
        let title = text(&panel["title"]);
        assert!(titles.insert(title), "{title} exists twice");
        assert!(
            uses_selected(panel) && list(&panel["targets"]).iter().all(uses_selected),
            "{title}"
        );
        let mut references = BTreeSet::new();
        for target in list(&panel["targets"]) {
            assert!(references.insert(text(&target["refId"])), "{title}");
            // A query without such a filter would ignore the selected service.
            let expression = text(&target["expr"]);
            let filters = ["$job", "$redis", "ALERTS{"];
            assert!(
                filters.iter().any(|filter| expression.contains(filter)),
                "{title}"
            );
        }
    }
    for variable in list(&dashboard["templating"]["list"]) {
        let is_valid = variable["type"] == "datasource" || uses_selected(variable);
        assert!(is_valid, "{variable}");
    }
    assert!(
        list(&dashboard["annotations"]["list"])
            .iter()
            .all(uses_selected)
    );
    // Links to the dashboard contain this id. They work in every Grafana.
    assert_eq!(dashboard["uid"], "lock-runtime");
    assert!(dashboard["id"].is_null());
}

/// With a range, a tile would keep its last value after the metrics have stopped.
#[test]
fn tiles_show_the_present_or_no_value() {
    let dashboard = dashboard();
    let tiles = panels(&dashboard).filter(|panel| panel["type"] == "stat");
    let tiles: Vec<_> = tiles.collect();
    assert_ne!(tiles, [] as [&serde_json::Value; 0]);
    for tile in tiles {
        let title = text(&tile["title"]);
        let has_text = tile["fieldConfig"]["defaults"]["noValue"].is_string();
        assert!(has_text, "{title}");
        for target in list(&tile["targets"]) {
            let is_instant = target["instant"] == true && target["range"] == false;
            assert!(is_instant, "{title}");
            assert!(!text(&target["expr"]).ends_with("or vector(0)"), "{title}");
        }
    }
}

#[test]
fn the_dashboard_shows_the_important_metrics() {
    let dashboard = dashboard();
    let queries = queries(&dashboard);
    for metric in [
        "lock_quorum_attempts_total",
        "lock_node_round_trip_seconds_bucket",
        "lock_node_failures_total",
        "lock_node_up",
        "lock_node_votes",
        "lock_acquisitions_total",
        "lock_transactions_total",
        "lock_wait_seconds_bucket",
        "lock_hold_seconds_bucket",
        "lock_hold_ratio_bucket",
        "lock_renewals_total",
        "name_reason:lock_losses:increase10m",
        "name:lock_releases_failed:increase10m",
        "lock_waiters",
        "lock_handovers_total",
        "redis_memory_used_bytes",
        "redis_memory_max_bytes",
    ] {
        let is_shown = queries
            .iter()
            .any(|query| query.expression.contains(metric));
        assert!(is_shown, "{metric}");
    }
}
