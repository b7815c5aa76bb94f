//! Each test compiles a project.
//!
//! Cargo builds the library again for each combination of crates and features. To save builds, some programs are only
//! type-checked with their own `cargo add` lines, and run with those of a larger program added.

mod guide;
mod old_lock_file;
mod payment;
mod rollouts;
mod web_services;

use super::project::{Project, Source};
use crate::docs::pages::text::{block, read, repository};
use lock_tests::processes::Peer;
use lock_tests::{Authority, DEADLINE, Fleet, RedisServer, eventually};

/// The `cargo add` lines for a section of the README. Those of the first program come first.
fn readme_lines(heading: &str) -> String {
    block("README.md", "A lock", "sh") + &block("README.md", heading, "sh")
}

/// The project for a section of the README, and the code of that section.
fn readme(name: &'static str, heading: &str) -> (Project, String) {
    (
        Project::new(name, &readme_lines(heading)),
        block("README.md", heading, "rust"),
    )
}

fn example_source(name: &str) -> String {
    read(&repository().join(format!("examples/{name}.rs")))
}

/// The `cargo add` lines in the header of an example.
fn example_lines(name: &str) -> String {
    let source = example_source(name);
    let header = source.lines().filter_map(|line| line.strip_prefix("//! "));
    let lines: Vec<_> = header
        .filter(|line| line.starts_with("cargo add"))
        .collect();
    lines.join("\n")
}

/// The project for an example, and the code of that example.
fn example(name: &'static str) -> (Project, String) {
    (
        Project::new(name, &example_lines(name)),
        example_source(name),
    )
}

/// A project with its own `cargo add` lines and those of a larger program, whose build of the library it shares.
fn sharing_build(name: &'static str, own: &str, larger: &str) -> Project {
    let project = Project::new(name, &format!("{}\n{larger}", own.trim_end()));
    project.allow_unused_dependencies();
    project
}

#[test]
fn the_short_examples_compile_with_the_crates_in_their_headers() {
    for name in [
        "quickstart",
        "cron_job",
        "leader",
        "periodic",
        "semaphore",
        "fencing",
    ] {
        let (project, source) = example(name);
        project.check(&source);
    }
}

/// Skips other lines. It fails if the process prints nothing for too long.
async fn line_with(peer: &mut Peer, text: &str) -> String {
    for _ in 0..100 {
        let line = peer.line().await;
        if line.contains(text) {
            return line;
        }
    }
    panic!("no line contains {text:?}");
}

async fn assert_first_program_runs(project: &Project) {
    let fleet = Fleet::start(1);
    project.build(&block("README.md", "A lock", "rust"));
    let readme = read(&repository().join("README.md"));
    let (_, prefix) = readme.split_once(" LOCK_PREFIX=").unwrap();
    let (prefix, _) = prefix.split_once(" cargo run\n").unwrap();
    // Without the prefix, this value would count as another holder's lock.
    fleet.servers()[0].command::<()>(&["SET", "order:1", "a cached order"]);
    for nodes in ["memory()".into(), fleet.lock_nodes()] {
        let mut command = project.command(Some(&nodes));
        command.env("LOCK_PREFIX", prefix);
        let (status, mut lines) = Peer::start(command).finish().await;
        assert!(status.success(), "{lines:?}");
        lines.sort();
        assert!(lines[0].contains("`order:1` is busy"), "{lines:?}");
        assert_eq!(lines[1..], ["Ok(1)"]);
    }
}

/// Makes a body print `started`, and then wait for a line of input.
const GATE: &str = r#"println!("started");
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await.ok();"#;

#[track_caller]
fn replaced(source: &str, old: &str, new: &str) -> String {
    assert!(source.contains(old), "{old} is not in {source}");
    source.replacen(old, new, 1)
}

async fn assert_second_process_is_excluded(project: &Project) {
    let comment = "// No other replica is updating this order right now.";
    project.build(&replaced(
        &block("README.md", "A lock", "rust"),
        comment,
        GATE,
    ));
    let fleet = Fleet::start(1);
    let start = || Peer::start(project.command(Some(&fleet.lock_nodes())));
    let mut first = start();
    first.expect("started").await;
    let (_, lines) = start().finish().await;
    let busy = lines
        .iter()
        .filter(|line| line.contains("`order:1` is busy"));
    assert_eq!((busy.count(), lines.len()), (2, 2), "{lines:?}");
    first.write_line("");
    assert!(first.finish().await.1.contains(&"Ok(1)".into()));
}

/// Only a new project has no TLS feature, because the harness enables one in all tests of the workspace.
fn assert_tls_feature_is_named(project: &Project) {
    for scheme in ["rediss", "RedisS", "valkeys"] {
        let url = format!("{scheme}://u:hunter2@127.0.0.1:1");
        let output = project.command(Some(&url)).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let advice = "TLS needs the `tls` or `tls-aws-lc-rs` feature of lock-runtime";
        assert!(error.contains(advice), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn the_first_program_runs_excludes_and_logs_when_installed_from_git() {
    let project = Project::from(Source::Git, "from_git", &block("README.md", "A lock", "sh"));
    assert_second_process_is_excluded(&project).await;
    assert_tls_feature_is_named(&project);
    assert_first_program_runs(&project).await;
    assert_log_crate_gets_errors(&project).await;
}

#[test]
fn the_first_program_compiles_when_installed_from_the_package() {
    let lines = block("README.md", "A lock", "sh");
    let project = Project::from(Source::Package, "from_package", &lines);
    project.check(&block("README.md", "A lock", "rust"));
}

/// Makes the README's handler listen on a free port, and print its address.
fn on_a_free_port(source: &str) -> String {
    let bound = r#":0").await?; println!("{}", listener.local_addr()?);"#;
    replaced(source, r#":8080").await?;"#, bound)
}

/// The crates of two unrelated tests, which share one build of the library. The feature of `rust_decimal` changes how
/// `serde_json` reads every number, so the workspace cannot have it.
fn with_ring_and_decimals(name: &'static str) -> Project {
    let lines = [
        r#"cargo add lock-runtime --git "$REPOSITORY" --features remember,tls"#,
        "cargo add tokio serde fastrand --features tokio/macros,tokio/rt-multi-thread,serde/derive",
        "cargo add rustls@0.23 --no-default-features --features ring,std,tls12",
        "cargo add rust_decimal --features serde-with-arbitrary-precision",
    ];
    let project = Project::new(name, &lines.join("\n"));
    project.allow_unused_dependencies();
    project
}

/// A service that uses rustls itself, before or after the library has connected to a Redis behind TLS.
async fn assert_tls_works(project: &Project) {
    project.build(
        r#"use rustls::{ClientConfig, crypto::CryptoProvider};

        #[tokio::main]
        async fn main() {
            let locks = lock_runtime::LockManager::from_env().unwrap();
            locks.lock("before").run(|_| async {}).await.unwrap();
            assert!(CryptoProvider::get_default().is_none());
            #[allow(deprecated, reason = "services and their dependencies still call it")]
            let _ = ClientConfig::builder();
            let locks = lock_runtime::LockManager::from_env().unwrap();
            locks.lock("after").run(|_| async { println!("locked") }).await.unwrap();
        }"#,
    );
    let fleet = Fleet::of([RedisServer::options().behind_tls(&Authority::default().certificate())]);
    let mut host = Peer::start(project.command(Some(&fleet.lock_nodes())));
    assert_eq!(host.finish().await.1, ["locked"]);
}

#[tokio::test]
async fn tls_works_in_a_host_with_the_default_provider_of_rustls() {
    let lines = block("README.md", "A lock", "sh")
        + "cargo add lock-runtime --git \"$REPOSITORY\" --features tls-aws-lc-rs\n"
        + "cargo add rustls@0.23";
    assert_tls_works(&Project::new("aws_host", &lines)).await;
}

#[tokio::test]
async fn tls_works_in_a_host_with_ring() {
    assert_tls_works(&with_ring_and_decimals("ring_host")).await;
}

#[tokio::test]
async fn the_job_runs_and_prints_its_errors() {
    let (printed, source) = readme("printed_job", "A job");
    printed.check(&source);

    let project = sharing_build("job", &readme_lines("A job"), &guide::lines());
    // This makes the job due at any time of day.
    let source = replaced(&source, "max_hold =", r#"catch_up = "25h", max_hold ="#);
    project.build(&source);
    let mut job = Peer::start(project.command(Some("memory()")));
    line_with(&mut job, "one replica sends the report").await;
    job.terminate();
    assert!(job.finish().await.0.success());

    let fleet = Fleet::start(1);
    let wrong = format!("redis://shop:wrong@{}", fleet.servers()[0].name());
    line_with(&mut Peer::start(project.command(Some(&wrong))), "password").await;

    let failing = source.replacen("    Ok(())", r#"Err(std::io::Error::other("no paper"))"#, 1);
    let failing = failing
        .replace("LockError>", "std::io::Error>")
        .replace("LockError, ", "");
    project.build(&failing);
    line_with(
        &mut Peer::start(project.command(Some("memory()"))),
        "no paper",
    )
    .await;

    // This filter leaves out the library.
    for (nodes, error) in [("memory()", "no paper"), (&wrong, "password")] {
        let mut command = project.command(Some(nodes));
        command.env("RUST_LOG", "shop=debug");
        let stderr = tempfile::NamedTempFile::new().unwrap();
        command.stderr(stderr.reopen().unwrap());
        let _job = Peer::start(command);
        eventually(DEADLINE, error, || read(stderr.path()).contains(error)).await;
    }
}

/// No other crate of this project turns on the feature `log` of tracing.
async fn assert_log_crate_gets_errors(project: &Project) {
    project.cargo(["add", "log"]);
    let source = replaced(
        &block("README.md", "A lock", "rust"),
        "let locks =",
        "log::set_logger(&Print).unwrap(); log::set_max_level(log::LevelFilter::Warn); let locks =",
    );
    project.build(
        &(source
            + r#"
        struct Print;

        impl log::Log for Print {
            fn enabled(&self, _: &log::Metadata) -> bool { true }

            fn log(&self, record: &log::Record) { println!("logged: {}", record.args()) }
            fn flush(&self) {}
        }"#),
    );
    let fleet = Fleet::start(1);
    let wrong = format!("redis://shop:wrong@{}", fleet.servers()[0].name());
    let line = line_with(&mut Peer::start(project.command(Some(&wrong))), "password").await;
    assert!(line.starts_with("logged:"), "{line}");
}

#[tokio::test]
async fn the_periodic_example_repeats_its_job() {
    // Like this example, the flash sale has neither `cron` nor `remember`.
    let lines = example_lines("periodic");
    let project = sharing_build("periodic", &lines, &example_lines("flash_sale"));
    project.build(&example_source("periodic"));

    let fleet = Fleet::start(1);
    for nodes in [None, Some(fleet.lock_nodes())] {
        let mut job = Peer::start(project.command(nodes.as_deref()));
        for _period in 0..2 {
            line_with(&mut job, "sends the report").await;
        }
        match nodes {
            None => job.interrupt(),
            Some(_) => job.terminate(),
        }
        assert!(job.finish().await.0.success());
    }
    let locks = fleet.patient_manager().await;
    assert!(
        locks
            .inspect("job:report")
            .await
            .unwrap()
            .last_run
            .is_some()
    );
}

#[test]
fn a_decimal_with_arbitrary_precision_is_stored() {
    let project = with_ring_and_decimals("decimals");
    project.build(include_str!("slow/decimals.rs"));

    // Without a transaction, a result that changes is reported on stderr.
    let output = project.command(None).output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
}
