//! Parses the table "Which arguments go together" in `lock-runtime/src/attribute.md`, for the tests of the attribute, the runtime
//! and `lockctl`.

/// The contents of `lock-runtime/src/attribute.md`.
pub const PAGE: &str = include_str!("../../lock-runtime/src/attribute.md");

/// The settings whose combinations are also tested through the builder API or `lockctl`.
pub const SETTINGS: [&str; 14] = [
    "keys",
    "hold_at_least",
    "max_hold",
    "extend = false",
    "fenced",
    "permits",
    "release = background",
    "on_cancel = finish",
    "cron",
    "every",
    "tick",
    "remember",
    "transaction",
    "redis = optional",
];

/// Returns the rows of the table. The cells of a row are the argument, what it requires, and what it conflicts with.
pub fn rows() -> Vec<Vec<&'static str>> {
    let head = "| argument | requires | conflicts with |";
    let table = PAGE.lines().skip_while(|line| *line != head).skip(2);
    let rows = table.take_while(|line| line.starts_with('|'));
    let rows: Vec<_> = rows.map(|row| row.split('|').skip(1).collect()).collect();
    assert!(!rows.is_empty(), "the page has no such table");
    rows
}

/// Returns the settings that a cell names in backticks.
pub fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Whether the table allows this combination of settings.
pub fn allows(settings: &[&str]) -> bool {
    let has = |name| settings.contains(&name);
    rows().iter().all(|row| {
        let (argument, needed, refused) = (row[0], row[1], row[2]);
        let applies = if argument.contains(" with ") {
            names(argument).all(has)
        } else {
            names(argument).any(has)
        };
        let has_needed = if needed.contains(" or ") {
            names(needed).any(has)
        } else {
            names(needed).all(has)
        };
        let conflicts = |one| has(one) && names(refused).any(|other| other != one && has(other));
        !applies || has_needed && !names(argument).any(conflicts)
    })
}

/// Returns each pair of settings, and whether the builder API and `lockctl` must reject it.
pub fn pairs() -> Vec<([&'static str; 2], bool)> {
    let refusals = rows().into_iter().filter(|row| row[2].contains('`'));
    for name in refusals.flat_map(|row| names(row[0]).chain(names(row[2]))) {
        assert!(SETTINGS.contains(&name), "add {name} to the settings");
    }
    let pairs = (0..SETTINGS.len())
        .flat_map(|last| (0..last).map(move |first| [SETTINGS[first], SETTINGS[last]]));
    let is_refused = |pair: [&str; 2]| {
        // Add the implied settings: a closure always receives its lease, `redis = optional` is tested with a
        // transaction, and a transaction has a database.
        let mut settings = vec![pair[0], pair[1], "lease"];
        if pair.contains(&"transaction") || pair.contains(&"redis = optional") {
            settings.extend(["database", "transaction"]);
        }
        // Only the attribute requires these.
        if pair.contains(&"remember") {
            settings.push("request");
        }
        if pair
            .iter()
            .any(|name| ["cron", "every", "tick"].contains(name))
            && !pair.contains(&"extend = false")
        {
            settings.push("max_hold");
        }
        // The builder API allows this pair. `max_hold` then only limits the TTL.
        !allows(&settings) && pair != ["max_hold", "extend = false"]
    };
    pairs.map(|pair| (pair, is_refused(pair))).collect()
}
