//! `#[distributed_lock]` releases the lock last, after it has dropped the locals and the parameters of the function.
//!
//! A parameter can be a database transaction. It must not end after the lock is released.

use futures_util::FutureExt;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, dropped_after, eventually};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Records events in order. If it has a fleet, it also records whether the lock was held.
#[derive(Clone, Default)]
struct Events {
    list: Arc<Mutex<Vec<String>>>,
    fleet: Option<Arc<Fleet>>,
}

impl Events {
    fn record(&self, event: &str) {
        let state = match &self.fleet {
            Some(fleet) if fleet.nodes_with("k") > 0 => " (held)",
            Some(_) => " (free)",
            None => "",
        };
        self.list.lock().unwrap().push(format!("{event}{state}"));
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.list.lock().unwrap())
    }
}

/// Records its drop.
struct Value {
    events: Events,
    name: &'static str,
}

impl Drop for Value {
    fn drop(&mut self) {
        self.events.record(self.name);
    }
}

#[distributed_lock(key = "k", ttl = "60s", manager = locks)]
async fn guarded(
    locks: &LockManager,
    parameter: Value,
    _: Value,
    end: impl AsyncFnOnce() -> Result<(), LockError>,
) -> Result<(), LockError> {
    let events = parameter.events.clone();
    events.record("function");
    let _local = Value {
        events,
        name: "local",
    };
    end().await
}

async fn call(
    locks: &LockManager,
    events: &Events,
    end: impl AsyncFnOnce() -> Result<(), LockError>,
) -> Result<(), LockError> {
    let value = |name| Value {
        events: events.clone(),
        name,
    };
    guarded(locks, value("parameter"), value("unnamed parameter"), end).await
}

/// Cancels the call after so many polls, and returns its events.
async fn events_of_call(
    fleet: &Arc<Fleet>,
    locks: &LockManager,
    polls: usize,
    end: impl AsyncFnOnce() -> Result<(), LockError>,
) -> Vec<String> {
    let events = Events {
        fleet: Some(Arc::clone(fleet)),
        ..Events::default()
    };
    let call = AssertUnwindSafe(dropped_after(polls, call(locks, &events, end)));
    // A function that never returns is not polled again, so only the timeout can cancel it.
    let _ = tokio::time::timeout(Duration::from_secs(2), call.catch_unwind()).await;
    fleet.assert_no_keys("*").await;
    let mut events = events.take();
    // The parameters may be dropped in any order.
    if let Some(parameters) = events.get_mut(2..) {
        parameters.sort_unstable();
    }
    events
}

#[tokio::test]
async fn the_lock_is_released_last_however_the_function_ends() {
    let fleet = Arc::new(Fleet::start(1));
    let locks = fleet.patient_manager().await;
    let expected = [
        "function (held)",
        "local (held)",
        "parameter (held)",
        "unnamed parameter (held)",
    ];
    let all = usize::MAX;
    let returned = events_of_call(&fleet, &locks, all, async || Ok(())).await;
    assert_eq!(returned, expected, "returned");
    let failed = events_of_call(&fleet, &locks, all, async || {
        Err(lock_runtime::installed().expect_err("a manager is installed"))
    });
    assert_eq!(failed.await, expected, "failed");
    let panicked = events_of_call(&fleet, &locks, all, async || panic!("on purpose")).await;
    assert_eq!(panicked, expected, "panicked");

    // Cancels the call one poll later each time, until the function has started.
    for polls in 1.. {
        let events = events_of_call(&fleet, &locks, polls, std::future::pending).await;
        if events.contains(&"function (held)".to_owned()) {
            assert_eq!(events, expected, "cancelled");
            break;
        }
    }
}

#[tokio::test]
async fn a_busy_lock_drops_the_parameters_and_never_starts_the_function() {
    let locks = LockManager::in_memory();
    let request = locks.lock("k").ttl(Duration::from_mins(1));
    let _lease = request.acquire().await.expect("acquire failed");
    let events = Events::default();
    let error = call(&locks, &events, async || Ok(())).await;
    assert!(error.expect_err("the lock is free").is_busy());
    let mut dropped = events.take();
    dropped.sort_unstable();
    assert_eq!(dropped, ["parameter", "unnamed parameter"]);
}

#[tokio::test]
async fn a_guarded_function_leaves_no_keys_on_five_nodes() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let events = Events::default();
    let returned = call(&locks, &events, async || Ok(())).await;
    returned.expect("acquire failed");
    fleet.assert_no_keys("*").await;

    let endless = call(&locks, &events, std::future::pending);
    tokio::select! {
        result = endless => panic!("the function returned: {result:?}"),
        () = eventually(DEADLINE, "the lock is held", || fleet.nodes_with("k") >= 3) => {}
    }
    fleet.assert_no_keys("*").await;
}
