//! A new Cargo project. All of them share one target directory.

use crate::pages::text::{read, repository};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The first block of this language after the heading.
pub(super) fn block(page: &str, heading: &str, language: &str) -> String {
    let page = read(&repository().join(page));
    let (_, rest) = page.split_once(&format!("# {heading}\n")).unwrap();
    let (_, rest) = rest.split_once(&format!("```{language}")).unwrap();
    let (_, code) = rest.split_once('\n').unwrap();
    code.split_once("```").unwrap().0.to_owned()
}

pub(super) struct Project {
    name: &'static str,
    folder: PathBuf,
}

fn all_projects() -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("newcomer")
}

impl Project {
    /// Runs the `cargo add` lines. It takes the library from this clone, and the newest version of each crate that a line permits.
    pub(super) fn new(name: &'static str, lines: &str) -> Self {
        let folder = all_projects().join(name);
        fs::create_dir_all(folder.join("src")).unwrap();
        let manifest = format!("[workspace]\n[package]\nname = {name:?}\nedition = \"2024\"\n");
        fs::write(folder.join("Cargo.toml"), manifest).unwrap();
        fs::write(folder.join("src/main.rs"), "").unwrap();
        // The projects then share the builds of their indirect dependencies.
        fs::copy(repository().join("Cargo.lock"), folder.join("Cargo.lock")).unwrap();
        let (project, library) = (Self { name, folder }, repository().join("lock-runtime"));
        for line in lines.lines() {
            let words = line.strip_prefix("cargo ").unwrap().split_whitespace();
            project.cargo(words.map(|word| match word {
                "--git" => "--path",
                "\"$REPOSITORY\"" => library.to_str().unwrap(),
                other => other,
            }));
        }
        project
    }

    /// Builds this `main.rs`, which must have no warning.
    pub(super) fn build(&self, source: &str) {
        fs::write(self.folder.join("src/main.rs"), source).unwrap();
        let messages = self.cargo(["build", "--quiet"]);
        assert!(!messages.contains("src/main.rs"), "{messages}");
    }

    /// `nodes` is the value of `LOCK_NODES`.
    pub(super) fn command(&self, nodes: Option<&str>) -> Command {
        let mut command = Command::new(all_projects().join("target/debug").join(self.name));
        command.env_clear().env("LOCK_NODE_TIMEOUT_MS", "5000");
        command.envs(nodes.map(|nodes| ("LOCK_NODES", nodes)));
        command
    }

    fn cargo<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> String {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(arguments).current_dir(&self.folder);
        cargo.env("CARGO_TARGET_DIR", all_projects().join("target"));
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false");
        let output = cargo.output().unwrap();
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{cargo:?}: {messages}");
        messages
    }
}
