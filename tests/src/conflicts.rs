//! The table of conflicts in `docs/attribute.md`. The tests of the attribute, of the runtime and of `lockctl` read it.

/// The settings whose pairs are tested.
const SETTINGS: [&str; 14] = [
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

/// Each pair of settings, and whether the attribute, or else the other ways to call, have to refuse it.
pub fn pairs(is_attribute: bool) -> Vec<([&'static str; 2], bool)> {
    let page = include_str!("../../docs/attribute.md");
    let table = page
        .lines()
        .skip_while(|line| *line != "| argument | is refused with | by |");
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    let rows: Vec<Vec<_>> = rows.map(|row| row.split('|').skip(1).collect()).collect();
    assert!(!rows.is_empty(), "the page has no table of conflicts");
    let names = |cell: &'static str| cell.split('`').skip(1).step_by(2);
    for name in rows.iter().flatten().copied().flat_map(names) {
        assert!(SETTINGS.contains(&name), "add {name} to the settings");
    }
    let refuses = |one, other| {
        rows.iter().any(|row| {
            let has = |cell: usize, setting| names(row[cell]).any(|name| name == setting);
            // `redis = optional` is tested together with the `transaction` that it needs.
            let has = |cell, setting| {
                has(cell, setting) || setting == "redis = optional" && has(cell, "transaction")
            };
            has(0, one) && has(1, other) && (is_attribute || row[2].trim().starts_with("all"))
        })
    };
    let pairs = (0..SETTINGS.len())
        .flat_map(|last| (0..last).map(move |first| [SETTINGS[first], SETTINGS[last]]));
    pairs
        .map(|[one, other]| ([one, other], refuses(one, other) || refuses(other, one)))
        .collect()
}
