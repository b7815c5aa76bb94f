//! A new Cargo project outside of the workspace. It shares compiled dependencies with the workspace, but its
//! programs go into `target/downstream`, where they cannot replace those of the workspace.

use crate::docs::pages::text::{read, repository};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// Where a project gets the library from.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// The working tree. Cargo shows its warnings, and projects share its build.
    Path,
    /// A git URL, as the README prints it.
    Git,
    /// The files of `cargo package`.
    Package,
}

pub(super) struct Project {
    name: &'static str,
    folder: TempDir,
}

fn target() -> PathBuf {
    repository().join("target/downstream")
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let messages = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {messages}");
    messages
}

impl Project {
    pub(super) fn new(name: &'static str, lines: &str) -> Self {
        Self::from(Source::Path, name, lines)
    }

    /// Runs the `cargo add` lines, which take the newest version of each crate that they permit.
    pub(super) fn from(source: Source, name: &'static str, lines: &str) -> Self {
        let folder = TempDir::with_prefix("lock-tests-").unwrap();
        let project = Self { name, folder };
        let toolchain = "rust-toolchain.toml";
        project.write(toolchain, &read(&repository().join(toolchain)));
        project.cargo(["init", "--vcs", "none", "--name", name]);
        let (option, library) = match source {
            Source::Path => ("--path", format!("{}/lock-runtime", repository().display())),
            Source::Git => ("--git", project.git_url()),
            Source::Package => ("--path", project.unpacked_package()),
        };
        for line in lines.lines() {
            let words = line.strip_prefix("cargo ").unwrap().split_whitespace();
            project.cargo(words.map(|word| match word {
                "--git" => option,
                "\"$REPOSITORY\"" => &library,
                other => other,
            }));
        }
        project
    }

    /// Runs a script in the repository. `$1` is the folder of this project.
    fn shell(&self, script: &str) {
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", script, "bash"]);
        run(shell.arg(self.folder.path()).current_dir(repository()));
    }

    /// Commits a copy of the working tree, so that the test also covers changes that are not committed yet.
    pub(super) fn git_url(&self) -> String {
        self.shell(
            r#"git init -q "$1/origin"
            git --git-dir "$1/origin/.git" --work-tree . add --all
            git -C "$1/origin" -c user.name=test -c user.email=test@example.org -c commit.gpgsign=false commit -qm copy"#,
        );
        format!("file://{}/origin", self.folder.path().display())
    }

    /// A patch stands in for the registry that would have `lock-cron` and `lock-macros`.
    fn unpacked_package(&self) -> String {
        self.shell(
            r#"cargo package -q --allow-dirty --no-verify --target-dir "$1" -p lock-cron -p lock-macros -p lock-runtime
            cd "$1"
            for name in lock-cron lock-macros lock-runtime; do
                mkdir $name
                tar -xmf package/$name-*.crate -C $name --strip-components 1
            done
            printf '[patch.crates-io]\nlock-cron.path = "lock-cron"\nlock-macros.path = "lock-macros"\n' >>Cargo.toml"#,
        );
        "lock-runtime".into()
    }

    pub(super) fn write(&self, path: &str, contents: &str) {
        let path = self.folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }

    pub(super) fn remove(&self, path: &str) {
        fs::remove_file(self.folder.path().join(path)).unwrap();
    }

    /// Lets later programs leave out some of the crates that the page has added.
    pub(super) fn allow_unused_dependencies(&self) {
        let manifest = read(&self.folder.path().join("Cargo.toml"));
        let lints = "\n[lints.cargo]\nunused_dependencies = \"allow\"\n";
        self.write("Cargo.toml", &(manifest + lints));
    }

    /// Builds this `main.rs`, which must have no warning.
    pub(super) fn build(&self, source: &str) {
        self.compile("build", source);
    }

    /// Type-checks this `main.rs`, which must have no warning. That is faster than a build, and finds a missing crate
    /// or feature unless only the running program needs it.
    pub(super) fn check(&self, source: &str) {
        self.compile("check", source);
    }

    fn compile(&self, command: &str, source: &str) {
        self.write("src/main.rs", source);
        let messages = self.cargo([command, "--quiet"]);
        assert!(!messages.contains("warning"), "{messages}");
    }

    /// `nodes` is the value of `LOCK_NODES`.
    pub(super) fn command(&self, nodes: Option<&str>) -> Command {
        Self::binary(self.name, nodes)
    }

    pub(super) fn binary(name: &str, nodes: Option<&str>) -> Command {
        let mut command = Command::new(target().join("debug").join(name));
        command.env_clear().env("LOCK_NODE_TIMEOUT_MS", "5000");
        command.envs(
            nodes
                .into_iter()
                .flat_map(|nodes| [("LOCK_NODES", nodes), ("LOCK_ACCEPT", "no-prefix")]),
        );
        command
    }

    pub(super) fn cargo<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> String {
        run(self.cargo_command().args(arguments))
    }

    pub(super) fn cargo_command(&self) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.current_dir(&self.folder);
        cargo.env("CARGO_TARGET_DIR", target());
        cargo.env("CARGO_BUILD_BUILD_DIR", repository().join("target"));
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false");
        // It would override the `.env` that names a test's own server.
        cargo.env_remove("DATABASE_URL");
        cargo
    }
}
