//! The log reports every body that is cut off, unless the program has chosen that.

use axum::extract::Path;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use std::assert_matches;
use std::future::pending;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(key = "plain:{id}")]
async fn plain(id: u32) -> Result<(), LockError> {
    pending().await
}

#[distributed_lock(key = "handler:{id}")]
async fn handler(Path(id): Path<u32>) -> Result<(), LockError> {
    plain(id).await
}

fn lines(text: &str) -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(str::to_owned).collect()
}

fn warnings() -> Vec<String> {
    lines("cancelled halfway")
}

/// Drops the call after a second, and waits for whatever continues without it.
async fn drop_call(call: impl Future) {
    let locks = LockManager::in_memory();
    assert!(timeout(SECOND, locks.scope(call)).await.is_err());
    locks.shutdown(SECOND * 100).await;
}

#[tokio::test(start_paused = true)]
async fn nested_and_stacked_bodies_give_one_warning_with_the_remedies() {
    #[distributed_lock(key = "a")]
    #[distributed_lock(key = "b")]
    async fn outer() -> Result<(), LockError> {
        handler(Path(1)).await
    }

    logs::capture();
    drop_call(outer()).await;

    let [line] = &warnings()[..] else {
        panic!("{}", logs::captured());
    };
    for part in [
        "WARN",
        "cut_off::outer",
        "middleware",
        "`on_cancel = finish`",
        "`on_cancel = stop`",
    ] {
        assert!(line.contains(part), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_is_reported_inside_the_builder_api_and_after_a_timeout_in_another_body() {
    #[distributed_lock(key = "a", on_cancel = stop)]
    async fn impatient() -> Result<(), LockError> {
        timeout(SECOND, handler(Path(1))).await.unwrap_err();
        Ok(())
    }

    logs::capture();
    let locks = LockManager::in_memory();
    drop_call(locks.lock("a").run(|_| plain(1))).await;
    assert_eq!(warnings().len(), 1);
    locks.scope(impatient()).await.unwrap();
    assert_eq!(warnings().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_choice_a_wait_a_lost_lock_a_time_limit_and_a_shutdown_give_no_warning() {
    #[distributed_lock(key = "a", on_cancel = stop)]
    async fn stops() -> Result<(), LockError> {
        plain(1).await
    }
    #[distributed_lock(key = "a", on_cancel = stop)]
    #[distributed_lock(key = "b")]
    async fn stacked() -> Result<(), LockError> {
        pending().await
    }
    #[distributed_lock(key = "a", wait = "1m")]
    async fn waits() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "a", max_hold = "2s")]
    async fn loses() -> Result<(), LockError> {
        plain(1).await
    }

    logs::capture();
    drop_call(stops()).await;
    drop_call(stacked()).await;
    drop_call(handler(Path(1))).await;

    let locks = LockManager::in_memory();
    locks.scope(loses()).await.unwrap_err();
    let held = locks.lock("a").acquire().await.unwrap();
    timeout(SECOND, locks.scope(waits())).await.unwrap_err();
    drop(held);

    tokio::spawn(locks.scope(locks.lead("leader").run(|_| plain(2))));
    tokio::spawn(locks.scope(plain(1)));
    sleep(SECOND).await;
    locks.shutdown(SECOND).await;
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_dropped_during_the_grace_period_is_reported() {
    logs::capture();
    let locks = LockManager::in_memory();
    let dropped = timeout(SECOND * 2, locks.scope(plain(1)));
    let shutdown = async {
        sleep(SECOND).await;
        locks.shutdown(SECOND * 10).await
    };
    tokio::join!(dropped, shutdown).0.unwrap_err();
    assert_eq!(warnings().len(), 1);
}

#[tokio::test]
async fn a_transaction_gives_no_warning() {
    #[distributed_lock(key = "a", ttl = "30s", database = db, transaction = _tx)]
    async fn books(
        db: sqlx::SqlitePool,
        started: tokio::sync::oneshot::Sender<()>,
    ) -> Result<(), LockError> {
        started.send(()).unwrap();
        pending().await
    }

    logs::capture();
    let db = sqlx::SqlitePool::connect("sqlite::memory:").await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let (locks, (sender, started)) = (LockManager::in_memory(), tokio::sync::oneshot::channel());
    tokio::select! {
        ended = locks.scope(books(db, sender)) => panic!("{ended:?}"),
        _ = started => {}
    }
    assert_eq!((locks.stats().cancelled, warnings().len()), (1, 0));
}

#[test]
fn the_end_of_a_runtime_gives_no_warning_but_an_abort_does() {
    use tokio::runtime::Builder;

    logs::capture();
    for (aborts, mut builder) in [
        (false, Builder::new_current_thread()),
        (false, Builder::new_multi_thread()),
        (true, Builder::new_multi_thread()),
    ] {
        let locks = LockManager::in_memory();
        builder.enable_all().build().unwrap().block_on(async {
            let task = tokio::spawn(locks.scope(plain(1)));
            let has_started = || locks.stats().acquired == 1;
            lock_tests::eventually(lock_tests::DEADLINE, "it starts", has_started).await;
            if aborts {
                task.abort();
                task.await.unwrap_err();
            }
        });
        assert_eq!(warnings().len(), usize::from(aborts));
    }
}

/// Far more calls than the log may have lines for.
const CALLS: u32 = 500;

/// Starts the calls, and drops their callers.
async fn abandon<F: Future>(locks: &LockManager, call: impl Fn(u32) -> F) {
    let calls = futures_util::future::join_all((0..CALLS).map(call));
    assert!(locks.scope(timeout(SECOND, calls)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_number_of_suppressed_lines_follows_without_another_event() {
    logs::capture();
    let locks = LockManager::in_memory();
    abandon(&locks, |id| handler(Path(id))).await;
    sleep(SECOND * 41).await;

    assert_eq!(total(r#"outcome="timed_out""#), CALLS);

    abandon(&locks, plain).await;
    locks.shutdown(SECOND).await;
    assert_eq!(total("WARN"), CALLS);
}

/// Adds up the events that the lines with this text stand for.
fn total(text: &str) -> u32 {
    let events = |line: &String| match line.rsplit_once(' ').unwrap().1.split_once('=').unwrap() {
        ("left_out", more) => 1 + more.parse::<u32>().unwrap(),
        (_, count) => count.parse().unwrap(),
    };
    let lines = lines(text);
    assert!(lines.len() < 20, "{lines:?}");
    lines.iter().map(events).sum()
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_logs_how_many_functions_it_has_cut_off() {
    logs::capture();
    let locks = LockManager::in_memory();
    let _lease = locks.lock("held").acquire().await.unwrap();
    tokio::spawn(locks.lead("leader").run(|_| pending::<()>()));
    abandon(&locks, |id| handler(Path(id))).await;

    tokio::join!(locks.shutdown(SECOND), locks.shutdown(SECOND));
    let totals = lines("shutdown has cut off");
    assert_matches!(&*totals, [line] if line.ends_with(&format!("count={CALLS}")));
}

#[tokio::test(start_paused = true)]
async fn a_function_that_a_shutdown_lets_finish_does_not_count_as_cut_off() {
    #[distributed_lock(key = "a", on_lost = continue)]
    async fn continues() -> Result<(), LockError> {
        sleep(SECOND * 5).await;
        Ok(())
    }

    logs::capture();
    let locks = LockManager::in_memory();
    let call = tokio::spawn(locks.scope(continues()));
    sleep(SECOND).await;
    locks.shutdown(SECOND).await;
    call.await.unwrap().unwrap();
    assert_eq!(lines("ERROR"), [""; 0]);
}
