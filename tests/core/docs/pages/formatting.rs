//! The Rust code in Markdown files is formatted.

use super::text::{pages, read, repository};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Returns each block with its page.
fn rust_blocks() -> Vec<(PathBuf, String)> {
    let mut blocks = Vec::new();
    for page in [pages(), vec![repository().join("lock-runtime/README.md")]].concat() {
        for rest in read(&page).split("```rust").skip(1) {
            let (_options, rest) = rest.split_once('\n').unwrap();
            blocks.push((page.clone(), rest.split_once("```").unwrap().0.to_owned()));
        }
    }
    assert!(blocks.len() > 30, "only {} blocks were found", blocks.len());
    blocks
}

#[test]
fn rustfmt_changes_no_block() {
    let folder = tempfile::tempdir().unwrap();
    let mut rustfmt = Command::new("rustfmt");
    rustfmt.args(["--edition", "2024", "--check"]);
    for (number, (page, code)) in rust_blocks().iter().enumerate() {
        let name = page.file_name().unwrap().display();
        let file = folder.path().join(format!("{name}-{number}.rs"));
        fs::write(&file, code).unwrap();
        rustfmt.arg(file);
    }
    let output = rustfmt.output().unwrap();
    let report = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{report}");
}

/// rustfmt leaves comments, strings and most attributes as they are.
#[test]
fn no_line_is_too_long_and_a_long_attribute_has_one_argument_per_line() {
    for (page, code) in rust_blocks() {
        let page = page.display();
        for line in code.lines() {
            assert!(line.chars().count() <= 100, "{page}: {line}");
        }
        for rest in code.split("#[distributed_lock(").skip(1) {
            let (arguments, _) = rest.split_once(")]").unwrap();
            let is_vertical = arguments.lines().all(|it| it.matches(" = ").count() <= 1);
            assert!(
                is_vertical || !arguments.contains('\n'),
                "{page}: {arguments}"
            );
        }
    }
}
