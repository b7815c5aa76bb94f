//! The first program of the README compiles with only the dependencies that the README adds for it.

use std::fs;
use std::path::Path;
use std::process::Command;

const README: &str = include_str!("../../../README.md");
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const TEMPORARY: &str = env!("CARGO_TARGET_TMPDIR");

fn first_block(language: &str) -> &'static str {
    let (_, rest) = README.split_once(&format!("```{language}")).unwrap();
    let (_, code) = rest.split_once('\n').unwrap();
    code.split_once("```").unwrap().0
}

fn cargo(package: &Path, arguments: &[&str]) {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .arg("--offline")
        .current_dir(package)
        // `scripts/test more features` needs many of the same dependencies.
        .env("CARGO_TARGET_DIR", Path::new(TEMPORARY).join("../checks"))
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
}

/// Takes the library from this clone, as the comment of the first line offers.
fn run_commands(package: &Path, lines: &str) {
    let library = format!("{REPOSITORY}/lock-runtime");
    for line in lines.lines() {
        let command = line.strip_prefix("cargo ").unwrap().split_whitespace();
        let words = command
            .take_while(|word| *word != "#")
            .map(|word| match word {
                "--git" => "--path",
                "\"$REPOSITORY\"" => &library,
                other => other,
            });
        cargo(package, &words.collect::<Vec<_>>());
    }
}

#[test]
fn the_job_compiles_after_its_commands_and_those_for_the_payment_succeed() {
    let package = Path::new(TEMPORARY).join("readme");
    fs::create_dir_all(package.join("src")).unwrap();
    let manifest = "[workspace]\n[package]\nname = \"newcomer\"\nedition = \"2024\"\n";
    fs::write(package.join("Cargo.toml"), manifest).unwrap();
    fs::write(package.join("src/main.rs"), first_block("rust")).unwrap();
    let (job, payment) = first_block("sh").split_once("\n\n").unwrap();
    // With the same versions, there is nothing to download.
    fs::copy(
        format!("{REPOSITORY}/Cargo.lock"),
        package.join("Cargo.lock"),
    )
    .unwrap();
    run_commands(&package, job);
    cargo(&package, &["check"]);
    run_commands(&package, payment);
}
