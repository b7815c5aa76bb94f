//! Local variables and parameters are dropped before the lock is released, however the function ends.

#![allow(clippy::expect_used, clippy::panic)]

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use lock_runtime::{Lease, LockError, LockManager, distributed_lock};

thread_local! {
    static EVENTS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The lease of the last call. It is lost as soon as the release starts.
    static LEASE: RefCell<Option<Arc<Lease>>> = const { RefCell::new(None) };
}

fn record(event: impl Into<String>) {
    EVENTS.with_borrow_mut(|events| events.push(event.into()));
}

fn events() -> Vec<String> {
    EVENTS.take()
}

/// Its drop is an event, which also records whether the lock was held.
struct Tracked(&'static str);

impl Drop for Tracked {
    fn drop(&mut self) {
        let held = LEASE.with_borrow(|lease| lease.as_ref().is_some_and(|lease| !lease.is_lost()));
        let state = if held { "" } else { ", not locked" };
        record(format!("{}{state}", self.0));
    }
}

struct Service(Tracked);

impl Service {
    #[distributed_lock(key = "k:{how}", ttl = "8s", manager = locks)]
    async fn call(
        self,
        locks: &LockManager,
        used: Tracked,
        _: Tracked,
        (first, _second): (Tracked, Tracked),
        how: &str,
    ) -> Result<&'static str, LockError> {
        let _local = Tracked("local");
        LEASE.set(Some(lock_runtime::__private::running_lease()));
        record(format!("body of {} {} {}", self.0.0, used.0, first.0));
        tokio::task::yield_now().await;
        match how {
            "return" => return Ok(record_end("returned")),
            "panic" => panic!("on purpose"),
            "await" => {
                record("await 1");
                tokio::task::yield_now().await;
                let _later = Tracked("later local");
                record("await 2");
                tokio::task::yield_now().await;
                record("await 3");
                std::future::pending::<()>().await;
            }
            _ => {}
        }
        Ok(record_end("done"))
    }
}

/// Waits until the other branch of a `select!` has recorded this event.
async fn recorded(event: &str) {
    while EVENTS.with_borrow(|events| events.iter().all(|other| other != event)) {
        tokio::task::yield_now().await;
    }
}

fn record_end(how: &'static str) -> &'static str {
    record(how);
    how
}

fn call<'a>(
    locks: &'a LockManager,
    how: &'a str,
) -> impl Future<Output = Result<&'static str, LockError>> + use<'a> {
    let pair = (Tracked("first"), Tracked("second"));
    Service(Tracked("self")).call(locks, Tracked("used"), Tracked("unnamed"), pair, how)
}

const PARAMETERS: [&str; 5] = ["second", "first", "unnamed", "used", "self"];

#[tokio::test]
async fn values_are_dropped_under_the_lock_after_a_return() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    for (how, ended) in [("end", "done"), ("return", "returned")] {
        assert_eq!(call(&locks, how).await?, ended);
        let mut expected = vec!["body of self used first", ended, "local"];
        expected.extend(PARAMETERS);
        assert_eq!(events(), expected);
    }
    Ok(())
}

#[tokio::test]
async fn values_are_dropped_under_the_lock_after_a_panic() {
    let locks = LockManager::in_memory();
    // The events are thread-local. This works because the runtime of the test has only one thread.
    let task = tokio::spawn(async move { call(&locks, "panic").await });
    let panicked = task.await.unwrap_err();
    assert!(panicked.is_panic());
    let mut expected = vec!["body of self used first", "local"];
    expected.extend(PARAMETERS);
    assert_eq!(events(), expected);
}

#[tokio::test]
async fn values_are_dropped_under_the_lock_after_a_cancellation() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    for last in 1..=3 {
        let awaits: Vec<String> = (1..=last).map(|n| format!("await {n}")).collect();
        tokio::select! {
            biased;
            () = recorded(&awaits[last - 1]) => {}
            ended = call(&locks, "await") => panic!("{ended:?}"),
        }
        let mut expected = vec!["body of self used first"];
        expected.extend(awaits.iter().map(String::as_str));
        expected.extend((last > 1).then_some("later local"));
        expected.push("local");
        expected.extend(PARAMETERS);
        assert_eq!(events(), expected);
        assert!(LEASE.take().is_some_and(|lease| lease.is_lost()));
        // The release runs in the background, so this has to wait.
        let request = locks.lock("k:await").ttl(Duration::from_secs(8));
        drop(request.wait(Duration::from_secs(30)).acquire().await?);
    }
    Ok(())
}

/// A guard that rolls back a change. It may only do that while the lock is held.
struct Undo;

impl Drop for Undo {
    fn drop(&mut self) {
        lock_runtime::assert_held();
        record("undone");
    }
}

#[distributed_lock(key = "k", ttl = "8s", manager = locks)]
async fn cancelled(locks: &LockManager, _first: Undo) -> Result<(), LockError> {
    let _second = Undo;
    record("body");
    std::future::pending().await
}

#[tokio::test]
async fn assert_held_succeeds_in_the_drop_of_a_cancelled_call() {
    let locks = LockManager::in_memory();
    tokio::select! {
        biased;
        () = recorded("body") => {}
        ended = cancelled(&locks, Undo) => panic!("{ended:?}"),
    }
    assert_eq!(events(), ["body", "undone", "undone"]);
    let outside = std::panic::catch_unwind(lock_runtime::assert_held);
    assert!(outside.is_err());
}

#[distributed_lock(key = "k", ttl = "8s", wait = forever, manager = locks)]
async fn waiting(
    locks: &LockManager,
    used: Tracked,
    _: Tracked,
    _asked: &str,
) -> Result<(), LockError> {
    record("body");
    drop(used);
    Ok(())
}

#[tokio::test]
async fn a_call_that_is_cancelled_while_it_waits_drops_its_parameters() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let request = locks.lock("k").ttl(Duration::from_mins(1));
    let lease = request.clone().acquire().await?;
    let call = waiting(&locks, Tracked("used"), Tracked("unnamed"), "");
    let elapsed = tokio::time::timeout(Duration::from_millis(100), call).await;
    assert!(elapsed.is_err());
    assert_eq!(events(), ["unnamed, not locked", "used, not locked"]);
    lease.release().await.expect("held");
    drop(request.acquire().await?);
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", manager = locks)]
async fn with_unnamed_part(
    locks: &LockManager,
    (_, _named): (Tracked, Tracked),
) -> Result<(), LockError> {
    LEASE.set(Some(lock_runtime::__private::running_lease()));
    Ok(())
}

/// This is a documented limitation. The attribute cannot move a part without a name into the body.
#[tokio::test]
async fn an_unnamed_part_of_a_parameter_is_dropped_after_the_release() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    with_unnamed_part(&locks, (Tracked("unnamed part"), Tracked("named"))).await?;
    assert_eq!(events(), ["named", "unnamed part, not locked"]);
    Ok(())
}

#[tokio::test]
async fn with_a_busy_lock_the_parameters_are_dropped_and_the_body_never_runs()
-> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let lease = locks
        .lock("k:busy")
        .ttl(Duration::from_secs(8))
        .acquire()
        .await?;
    let refused = call(&locks, "busy").await.unwrap_err();
    assert!(refused.is_busy(), "{refused}");
    let dropped = events();
    let expected: Vec<String> = PARAMETERS
        .iter()
        .map(|name| format!("{name}, not locked"))
        .collect();
    assert_eq!(dropped, expected);
    drop(lease);
    Ok(())
}
