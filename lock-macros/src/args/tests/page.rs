//! Checks that `lock-runtime/src/attribute.md` matches the arguments and combinations that the macro accepts.

#[path = "../../../../tests/src/conflicts.rs"]
#[expect(unreachable_pub, dead_code, reason = "other crates use this file too")]
mod table;

use super::messages;
use crate::args::ARGUMENTS;

/// Returns each argument except `ttl` as a pair: its name in the page's conflict table, and a sample
/// `name = value`.
fn settings() -> Vec<(String, String)> {
    let optional = ARGUMENTS.iter().filter(|it| it.name != "ttl");
    let settings = optional.map(|argument| {
        let written = format!("{} = {}", argument.name, argument.example);
        match argument.name {
            "release" | "redis" | "extend" => (written.clone(), written),
            name => (name.to_owned(), written),
        }
    });
    settings.collect()
}

#[test]
fn it_refuses_exactly_the_combinations_of_the_table() {
    let settings = settings();
    for name in table::rows().concat().into_iter().flat_map(table::names) {
        assert!(settings.iter().any(|it| it.0 == name), "unknown: {name}");
    }
    let bases: [&[&str]; 7] = [
        &[],
        &["cron"],
        &["lease"],
        &["remember"],
        &["database", "transaction"],
        &["database", "transaction", "remember"],
        &["database", "transaction", "remember", "request"],
    ];
    let pairs = (0..settings.len()).flat_map(|last| (0..=last).map(move |first| [first, last]));
    for (pair, base) in pairs.flat_map(|pair| bases.map(|base| (pair, base))) {
        let chosen = settings.iter().enumerate();
        let chosen = chosen.filter(|(index, it)| pair.contains(index) || base.contains(&&*it.0));
        let (names, written): (Vec<_>, Vec<_>) = chosen.map(|(_, it)| (&*it.0, &*it.1)).unzip();
        let key = if names.iter().any(|name| name.contains("key")) {
            ""
        } else {
            r#"key = "k","#
        };
        let found = messages(&format!(r#"{key} ttl = "8s", {}"#, written.join(", ")));
        let has_both = names.contains(&"key") && names.contains(&"keys");
        let is_allowed = !has_both && table::allows(&names);
        assert_eq!(found.is_empty(), is_allowed, "{names:?}: {found:?}");
    }
}

#[test]
fn each_argument_is_in_one_group_and_its_section_begins_with_it() {
    let overview = table::PAGE.lines().filter(|line| line.starts_with("| ["));
    let listed: Vec<Vec<_>> = overview.map(|row| table::names(row).collect()).collect();
    let mut groups = Vec::new();
    for group in table::PAGE.split("\n## ").filter(|it| it.contains("### ")) {
        let sections = group.split("\n### `").skip(1).map(|section| {
            let (name, text) = section.split_once("`\n\n").expect("a heading");
            assert!(text.starts_with(&format!("`{name}")), "{name}");
            name
        });
        groups.push(sections.collect::<Vec<_>>());
    }
    assert_eq!(listed, groups);
    let mut documented = groups.concat();
    let mut read: Vec<_> = ARGUMENTS.iter().map(|argument| argument.name).collect();
    documented.sort_unstable();
    read.sort_unstable();
    assert_eq!(documented, read);
}

/// `lock-runtime/build.rs` turns the first paragraph of each section into that text.
#[test]
fn each_argument_has_a_short_hover_text_with_an_example_and_a_default() {
    for name in ARGUMENTS
        .iter()
        .map(|it| it.name)
        .filter(|it| *it != "crate")
    {
        let (_, section) = table::PAGE
            .split_once(&format!("### `{name}`\n\n"))
            .expect(name);
        let (text, _) = section.split_once("\n\n").expect(name);
        let sentences = text.split_whitespace().filter(|it| it.ends_with('.'));
        let default = ["default", "Without", "required"];
        assert!((2..=3).contains(&sentences.count()), "length: {text}");
        assert!(text.contains(&format!("`{name} = ")), "no example: {text}");
        assert!(
            default.iter().any(|it| text.contains(it)),
            "no default: {text}"
        );
        assert!(
            !text.contains("]("),
            "an editor cannot follow a link: {text}"
        );
    }
}
