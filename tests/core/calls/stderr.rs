//! An error that no caller receives goes to stderr, unless a logger accepts it.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{RedisServer, patient_builder};
use std::process::Command;
use std::time::Duration;
use tokio::time::timeout;
use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{fmt, registry, reload};

const MINUTE: Duration = Duration::from_mins(1);

#[distributed_lock(key = "printer", every = "1h", max_hold = "1m")]
async fn job() -> anyhow::Result<()> {
    anyhow::bail!("out of\npaper")
}

#[distributed_lock(key = "unit", on_busy = skip)]
async fn unit() {}

#[distributed_lock(key = "unit", on_busy = skip, manager = locks)]
async fn with_manager(locks: &LockManager) {}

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

fn only(target: &str) -> Targets {
    Targets::new().with_target(target, Level::ERROR)
}

/// Repeats this test in a process with the variable `CASE`, and returns its standard output and standard error.
fn output_of(test: &str, case: &str) -> [String; 2] {
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.args(["--exact", &format!("calls::stderr::{test}"), "--nocapture"]);
    again.env_remove("RUST_LOG").env("CASE", case);
    again.envs([("LOCK_NODES", "memory()"), ("LOCK_PREFIX", "shop:")]);
    let output = again.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap())
}

async fn cause_errors(logger: &str) {
    match logger {
        "none" => {}
        "log" => {
            log::set_logger(&Logger).unwrap();
            log::set_max_level(log::LevelFilter::Error);
        }
        "error layer" => registry()
            .with(fmt::layer().with_filter(only("shop")))
            .with(tracing_error::ErrorLayer::default())
            .init(),
        target => registry()
            .with(fmt::layer().with_filter(only(target)))
            .init(),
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
    if let Ok(logger) = std::env::var("CASE") {
        return cause_errors(&logger).await;
    }
    for (logger, accepts) in [
        ("none", false),
        ("shop", false),
        ("error layer", false),
        ("lock_runtime", true),
        ("log", true),
    ] {
        let [log, stderr] = output_of("each_error_appears_once", logger);
        if accepts {
            assert!(
                log.contains("job failed") && log.contains("stderr::unit"),
                "{log}"
            );
            assert_eq!(stderr, "", "{logger}");
            assert!(!log.contains("did not run"), "{log}");
            continue;
        }
        let expected = [
            "evicts keys",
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

#[tokio::test]
async fn a_layer_that_leaves_out_the_library_keeps_the_lines_of_the_service() {
    const TEST: &str = "a_layer_that_leaves_out_the_library_keeps_the_lines_of_the_service";
    let Ok(level) = std::env::var("CASE") else {
        for level in ["error", "debug"] {
            let [log, _] = output_of(TEST, level);
            assert_eq!(log.matches("before").count(), 20, "{level}: {log}");
            assert_eq!(log.matches("after").count(), 20, "{level}: {log}");
        }
        return;
    };

    let everything = fmt::layer().with_writer(std::io::sink);
    registry()
        .with(fmt::layer().with_filter(only("shop")))
        .with(everything.with_filter(level.parse::<LevelFilter>().unwrap()))
        .init();
    let down = LockManager::unavailable();
    for _ in 0..20 {
        // The first poll ends before the call has logged anything.
        let locks = LockManager::in_memory();
        let held = locks.lock("k").acquire().await.unwrap();
        let mut waiting = Box::pin(locks.lock("k").wait(MINUTE).run(|_| async {}));
        assert!(futures_util::poll!(&mut waiting).is_pending());
        tracing::error!(target: "shop", "before");
        drop((waiting, held));

        down.scope(unit()).await;
        tracing::error!(target: "shop", "after");
    }
}

#[tokio::test(start_paused = true)]
async fn a_warning_that_alone_reveals_a_failing_job_passes_the_default_filter() {
    const TEST: &str = "a_warning_that_alone_reveals_a_failing_job_passes_the_default_filter";
    if std::env::var("CASE").is_err() {
        let [_, stderr] = output_of(TEST, "");
        return assert_eq!(stderr.matches("no settings").count(), 1, "{stderr}");
    }

    fmt::init();
    let repeat = LockManager::in_memory().repeat(|| async {
        Err(anyhow::anyhow!("no settings"))?;
        job().await
    });
    timeout(MINUTE, repeat).await.unwrap_err();
}

#[tokio::test]
async fn errors_go_to_stderr_once_a_reloaded_filter_leaves_them_out() {
    const TEST: &str = "errors_go_to_stderr_once_a_reloaded_filter_leaves_them_out";
    if std::env::var("CASE").is_err() {
        let [log, stderr] = output_of(TEST, "");
        assert!(log.contains("stderr::reported"), "{log}");
        return assert_eq!(stderr.matches("stderr::unit").count(), 1, "{stderr}");
    }

    let (filter, handle) = reload::Layer::new(only("lock_runtime"));
    registry().with(fmt::layer().with_filter(filter)).init();
    let down = LockManager::unavailable();
    down.scope(reported()).await.unwrap_err();
    handle.reload(only("shop")).unwrap();
    down.scope(unit()).await;
}

#[tokio::test(start_paused = true)]
async fn a_function_that_is_skipped_for_lack_of_install_says_so() {
    const TEST: &str = "a_function_that_is_skipped_for_lack_of_install_says_so";
    let Ok(case) = std::env::var("CASE") else {
        for (case, lines) in [
            ("kept", 1),
            ("used", 1),
            ("installed", 0),
            ("draining", 0),
            ("given", 0),
        ] {
            let [_, stderr] = output_of(TEST, case);
            assert_eq!(stderr.lines().count(), lines, "{case}: {stderr}");
            assert_eq!(stderr.matches("`install").count(), lines, "{stderr}");
        }
        return;
    };

    let locks = LockManager::from_env().unwrap();
    match &*case {
        "installed" => lock_runtime::install(locks.clone()).unwrap(),
        "used" => unit().await,
        "draining" => {
            let _held = locks.lock("k").acquire().await.unwrap();
            let mut shutdown = std::pin::pin!(locks.shutdown(MINUTE));
            assert!(futures_util::poll!(&mut shutdown).is_pending());
            return unit().await;
        }
        "given" => {
            locks.shutdown(MINUTE).await;
            return with_manager(&locks).await;
        }
        _ => {}
    }
    locks.shutdown(MINUTE).await;
    for _ in 0..3 {
        unit().await;
    }
}
