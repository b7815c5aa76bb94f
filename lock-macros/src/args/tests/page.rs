//! Checks that `lock-runtime/src/attribute.md` matches the arguments and combinations that the macro accepts.

#[path = "../../../../tests/src/conflicts.rs"]
#[expect(unreachable_pub, dead_code, reason = "other crates use this file too")]
mod table;

use super::messages;
use crate::args::ARGUMENTS;

/// Returns each argument except `ttl` and `once_per` as a pair: its name in the page's conflict table, and a sample
/// `name = value`.
fn settings() -> Vec<(String, String)> {
    let optional = ARGUMENTS
        .iter()
        .filter(|it| !["ttl", "once_per"].contains(&it.name));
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
        let is_known = name == "once_per" || settings.iter().any(|it| it.0 == name);
        assert!(is_known, "unknown: {name}");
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

const PAYMENT: &str = r#"once_per = "pay:{id}", database = db, transaction = tx"#;

/// The arguments that the page allows beside `once_per`.
fn beside_once_per() -> Vec<&'static str> {
    let line = table::PAGE.lines().find(|it| it.starts_with("Beside it,"));
    table::names(line.expect("the page lists them")).collect()
}

#[test]
fn once_per_accepts_exactly_the_arguments_of_the_page() {
    for argument in ARGUMENTS
        .iter()
        .filter(|it| !PAYMENT.contains(&format!("{} =", it.name)))
    {
        let found = messages(&format!(
            "{} = {}, {PAYMENT}",
            argument.name, argument.example
        ));
        let is_listed = beside_once_per().contains(&argument.name);
        assert_eq!(found.is_empty(), is_listed, "{}: {found:?}", argument.name);
    }
}

#[test]
fn no_message_about_once_per_advises_an_argument_that_it_forbids() {
    let names = || ARGUMENTS.iter().map(|it| it.name);
    let is_forbidden = |name: &&str| *name != "once_per" && !beside_once_per().contains(name);
    let unknown = "timeout interval id limit skip idempotent tz client typo".split(' ');
    for name in names().chain(unknown) {
        for value in ["1", "x", r#""x""#, r#""{x}""#, "[1]", ""] {
            for others in [PAYMENT, r#"once_per = "a:{b}", key = "k", 1"#] {
                let found = messages(&format!("{name} = {value}, {others}")).concat();
                for other in names().filter(is_forbidden).filter(|it| *it != name) {
                    let advises = |end| found.contains(&format!("`{other}{end}"));
                    assert!(!advises('`') && !advises(' '), "{name} = {value}: {found}");
                }
            }
        }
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
