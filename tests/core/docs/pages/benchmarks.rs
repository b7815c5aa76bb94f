//! `scripts/bench` knows the names that the pages use.

use super::text::{pages, read, repository};
use std::process::{Command, Output};

/// Runs the script with a `cargo` that only prints its arguments.
fn bench(arguments: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"printf '#!/bin/sh\necho "$@"' >cargo; chmod +x cargo; PATH=$PWD:$PATH "$0" $1"#;
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script])
        .arg(repository().join("scripts/bench"))
        .arg(arguments);
    shell.current_dir(&folder).output().unwrap()
}

#[test]
fn names_select_their_rows_and_numbers_keep_working() {
    for (arguments, end) in [
        ("degraded", "-- --rows 19,20,21,22,23,24\n"),
        ("sale free", "-- --rows 17,1,2,3\n"),
        ("--rows 4,6", "-- --rows 4,6\n"),
        ("", "peers --\n"),
    ] {
        let output = bench(arguments);
        assert!(output.stdout.ends_with(end.as_bytes()), "{output:?}");
    }
    for mistake in ["sale typo", "--degraded", "--rows 4 sale"] {
        assert_eq!(bench(mistake).status.code(), Some(2), "{mistake}");
    }
}

#[test]
fn each_name_in_the_pages_exists() {
    let text: String = pages().iter().map(|page| read(page)).collect();
    let commands = text
        .split('`')
        .filter_map(|code| code.strip_prefix("scripts/bench "));
    let names: Vec<_> = commands.filter(|name| !name.starts_with('-')).collect();
    assert!(names.len() > 5, "{names:?}");

    let output = bench(&names.join(" "));
    assert!(output.status.success(), "{output:?}");
}
