//! A body or a commit that should finish is reported if its tokio runtime ends first.

use super::support::*;
use lock_runtime::distributed_lock;
use lock_tests::{DEADLINE, Fleet, logs};
use std::assert_matches;
use std::future::pending;
use std::mem::DropGuard;
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn paused_runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().unwrap()
}

fn reports() -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains("stopped halfway"));
    lines.map(str::to_owned).collect()
}

#[track_caller]
fn assert_reported(name: &str, locks: &LockManager, count: u64) {
    let mut lines = reports();
    lines.retain(|line| line.contains(name));
    assert_eq!(lines.len(), 1, "{name}: {}", logs::captured());
    for part in ["ERROR", "tokio runtime ended", "call shutdown"] {
        assert!(lines[0].contains(part), "{lines:?}");
    }
    let stats = locks.stats();
    assert_eq!(
        (stats.cancelled, stats.failed_without_caller),
        (count, count)
    );
}

#[distributed_lock(key = "order:{id}", ttl = "30s", on_cancel = finish)]
async fn ship(id: u32, panics: bool) -> Result<(), LockError> {
    sleep(100 * SECOND).await;
    assert!(!panics, "as planned");
    Ok(())
}

#[distributed_lock(key = "paid:{id}", ttl = "30s", remember = "1h", request = ())]
async fn pay(id: u32) -> Result<(), LockError> {
    pending().await
}

/// One caller is gone, as after a disconnect, and the other is dropped with the runtime, as when `main` returns.
#[test]
fn a_body_is_reported_once_with_or_without_its_caller() {
    logs::capture();
    let call = async |name, id| match name {
        "::ship" => ship(id, false).await,
        _ => pay(id).await,
    };
    for name in ["::ship", "::pay"] {
        let runtime = paused_runtime();
        let locks = runtime.block_on(async {
            let locks = alone();
            tokio::spawn(locks.scope(call(name, 1)));
            let dropped = timeout(SECOND, locks.scope(call(name, 2)));
            dropped.await.unwrap_err();
            locks
        });
        drop(runtime);
        assert_reported(name, &locks, 2);
    }
}

/// Ends a runtime while one of its calls waits for a commit.
fn abandon_commit(locks: &LockManager) -> Postgres {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (postgres, db) = start().await;
        let gate = hold_commits(&postgres, &db).await;
        let call = locks.lock("k").name("debit").ttl(TTL).transaction(db);
        let call = call.run(|tx, _| Box::pin(book(tx, "a", "1")));
        tokio::select! {
            ended = call => panic!("{ended:?}"),
            () = until(&postgres, WAITING, "1") => {}
        }
        tokio::spawn(async move { (pending::<()>().await, gate) });
        postgres
    })
}

#[test]
fn a_commit_is_reported() {
    logs::capture();
    let locks = alone();
    let _postgres = abandon_commit(&locks);
    assert_reported("debit", &locks, 1);
}

#[test]
fn other_endings_are_not_reported() {
    logs::capture();
    let runtime = paused_runtime();
    runtime.block_on(async {
        let locks = alone();
        for panics in [false, true] {
            let called = tokio::spawn(locks.scope(ship(1, panics))).await;
            assert_eq!(called.is_err(), panics);
            let dropped = timeout(SECOND, locks.scope(ship(1, panics)));
            dropped.await.unwrap_err();
            sleep(HOUR).await;
        }
        // The shutdown reports the body that it cuts off.
        tokio::spawn(locks.scope(pay(1)));
        sleep(SECOND).await;
        assert_eq!(locks.shutdown(SECOND).await.stopped, 1);
    });
    drop(runtime);
    assert_eq!(reports(), [""; 0]);
}

#[test]
fn a_body_that_a_shutdown_has_let_continue_is_reported() {
    #[distributed_lock(key = "charge", remember = "1h", request = (), lease = lease)]
    async fn past_its_point() -> Result<(), LockError> {
        lease.point_of_no_return().await?;
        pending().await
    }

    #[distributed_lock(key = "export", on_lost = continue, on_busy = skip)]
    async fn in_its_caller() {
        pending::<()>().await;
    }

    #[distributed_lock(key = "import", on_lost = continue, on_cancel = finish, on_busy = skip)]
    async fn in_its_task() {
        pending::<()>().await;
    }

    logs::capture();
    let runtime = paused_runtime();
    runtime.block_on(async {
        let locks = alone();
        tokio::spawn(locks.scope(past_its_point()));
        tokio::spawn(locks.scope(in_its_caller()));
        tokio::spawn(locks.scope(in_its_task()));
        sleep(SECOND).await;
        assert_eq!(locks.shutdown(SECOND).await.stopped, 3);
    });
    assert_eq!(reports(), [""; 0]);

    drop(runtime);
    let lines = reports();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for name in ["past_its_point", "in_its_caller", "in_its_task"] {
        let parts = ["ERROR", name, "outlasted the grace period"];
        let has_parts = |line: &String| parts.iter().all(|part| line.contains(part));
        assert!(lines.iter().any(has_parts), "{name}: {lines:?}");
    }
}

#[test]
fn a_body_that_only_waits_for_its_release_is_not_reported() {
    logs::capture();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let fleet = Arc::new(Fleet::start(1));
    runtime.block_on(async {
        let locks = fleet.patient_manager().await;
        let (fleet, has_ended) = (Arc::clone(&fleet), Arc::new(Notify::new()));
        let end = Arc::clone(&has_ended);
        let call = locks.lock("k").ttl(TTL).finish_on_cancel();
        let call = tokio::spawn(call.run(async move |_| {
            fleet.servers()[0].pause();
            end.notify_one();
        }));
        timeout(DEADLINE, has_ended.notified()).await.unwrap();
        assert!(!call.is_finished());
    });
    drop(runtime);
    assert_eq!(reports(), [""; 0]);
}

/// Thread-locals are destroyed in reverse order, so the subscriber's is gone when the runtime drops the body. Each log
/// line then panics, and the report must not add a second panic to the body's.
#[test]
fn a_runtime_in_a_thread_local_does_not_abort_the_process() {
    thread_local!(static RUNTIME: Runtime = paused_runtime());

    lock_tests::require_own_process();
    tracing_subscriber::fmt().init();
    let start_body = async {
        let locks = alone();
        let call = locks.lock("k").finish_on_cancel().run(async |_| {
            let _guard = DropGuard::new((), |()| tracing::info!("dropped"));
            tracing::info!("this line creates the subscriber's thread-local");
            pending::<()>().await;
        });
        timeout(SECOND, call).await.unwrap_err();
        locks
    };
    let thread = std::thread::spawn(|| {
        // Create tracing's own thread-local first, so that it outlives the runtime and still dispatches the report.
        tracing::dispatcher::with_default(&tracing::Dispatch::default(), || {});
        RUNTIME.with(|runtime| runtime.block_on(start_body))
    });
    assert_eq!(thread.join().unwrap().stats().failed_without_caller, 1);
}

#[test]
fn a_caller_that_outlives_the_runtime_gets_an_error() {
    let runtime = paused_runtime();
    let mut call = Box::pin(runtime.block_on(async { alone() }).scope(pay(1)));
    runtime.block_on(async { timeout(SECOND, &mut call).await.unwrap_err() });
    drop(runtime);

    let error = futures_executor::block_on(call).unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    assert!(error.to_string().contains("runtime"), "{error}");
}

/// After an abandoned commit, each transaction first reads `pg_stat_activity`.
#[test]
fn the_check_for_stalled_commits_is_skipped_only_if_it_is_forbidden() {
    lock_tests::require_own_process();
    let postgres = abandon_commit(&alone());
    postgres.query("CREATE USER guest; GRANT ALL ON ledger, lock_claims_v1 TO guest");

    Runtime::new().unwrap().block_on(async {
        let db = connect(&postgres.url().replace("tests@", "guest@"), 1).await;
        let call = || {
            let lock = alone().lock("other").ttl(TTL).transaction(&db);
            lock.run(|tx, _| Box::pin(book(tx, "other", "")))
        };

        postgres.query("ALTER VIEW pg_stat_activity RENAME wait_event TO renamed");
        let error = call().await.unwrap_err();
        assert!(error.to_string().contains("wait_event"), "{error}");

        postgres.query("ALTER VIEW pg_stat_activity RENAME renamed TO wait_event");
        postgres.query("REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
        call().await.unwrap().unwrap();
    });
}
