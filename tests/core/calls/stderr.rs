//! An error that no caller receives goes to stderr, unless a logger accepts it.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{RedisServer, patient_builder};
use std::process::Command;
use std::time::Duration;
use tokio::time::timeout;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

const MINUTE: Duration = Duration::from_secs(60);

#[distributed_lock(key = "job", every = "1h", max_hold = "1m")]
async fn job() -> anyhow::Result<()> {
    anyhow::bail!("out of\npaper")
}

#[distributed_lock(key = "unit", on_busy = skip)]
async fn unit() {}

#[distributed_lock(key = "reported")]
async fn reported() -> Result<(), LockError> {
    Ok(())
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        println!("{}", record.args());
    }

    fn flush(&self) {}
}

async fn cause_errors(logger: &str) {
    let only = |target| {
        let filter = Targets::new().with_target(target, Level::ERROR);
        let layer = tracing_subscriber::fmt::layer().with_filter(filter);
        tracing_subscriber::registry().with(layer).init();
    };
    match logger {
        "none" => {}
        "log" => {
            log::set_logger(&Logger).unwrap();
            log::set_max_level(log::LevelFilter::Error);
        }
        target => only(target),
    }

    let cache = RedisServer::options().argument("--maxmemory", "64mb");
    let cache = cache.argument("--maxmemory-policy", "allkeys-lru").start();
    let refusing = patient_builder().node(cache.url()).build().unwrap();
    assert!(!refusing.ready().await);
    lock_runtime::__private::flush_logs(MINUTE);

    tokio::time::pause();
    let (locks, down) = (LockManager::in_memory(), LockManager::unavailable());
    timeout(MINUTE, locks.repeat(job)).await.unwrap_err();
    timeout(MINUTE, down.repeat(job)).await.unwrap_err();
    for _ in 0..3 {
        down.scope(unit()).await;
        down.scope(reported()).await.unwrap_err();
    }
}

#[tokio::test]
async fn each_error_appears_once() {
    if let Ok(logger) = std::env::var("LOGGER") {
        return cause_errors(&logger).await;
    }
    for (logger, accepts) in [
        ("none", false),
        ("shop", false),
        ("lock_runtime", true),
        ("log", true),
    ] {
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.args([
            "--exact",
            "calls::stderr::each_error_appears_once",
            "--nocapture",
        ]);
        let output = again.env("LOGGER", logger).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let [log, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        if accepts {
            assert!(
                log.contains("job failed") && log.contains("stderr::unit"),
                "{log}"
            );
            assert_eq!(stderr, "", "{logger}");
            continue;
        }
        let expected = [
            "LOCK_ACCEPT=eviction",
            r"out of\npaper",
            "stderr::job",
            "stderr::unit",
        ];
        assert_eq!(stderr.lines().count(), expected.len(), "{logger}: {stderr}");
        for (line, part) in stderr.lines().zip(expected) {
            assert!(
                line.starts_with("ERROR") && line.contains(part),
                "{logger}: {stderr}"
            );
        }
    }
}
