//! Synchronous code inside tokio can run calls with another executor. Its task then never yields to tokio, so a call must
//! not depend on that task's cooperative scheduling budget.

use futures_executor::block_on;
use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet};
use std::sync::mpsc;
use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

/// More than tokio's budget of 128.
const CALLS: usize = 150;

/// Returns each call's outcome. The calls get a thread of their own, so that a hang fails the test.
fn run_loop(
    locks: &LockManager,
    call: impl AsyncFn(&LockManager, String) -> Result<(), LockError> + Send + 'static,
) -> Vec<Result<(), LockError>> {
    let (sender, outcomes) = mpsc::channel();
    let locks = locks.clone();
    std::thread::spawn(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            for number in 0..CALLS {
                sender
                    .send(block_on(call(&locks, number.to_string())))
                    .unwrap();
            }
        });
    });
    let next = |number| {
        outcomes
            .recv_timeout(DEADLINE)
            .unwrap_or_else(|_| panic!("call {number} hangs"))
    };
    (0..CALLS).map(next).collect()
}

fn assert_completes(
    call: impl AsyncFn(&LockManager, String) -> Result<(), LockError> + Copy + Send + 'static,
) {
    let fleet = Fleet::start(1);
    for locks in [LockManager::in_memory(), fleet.manager()] {
        run_loop(&locks, call).into_iter().for_each(Result::unwrap);
    }
    assert!(
        run_loop(&LockManager::unavailable(), call)
            .iter()
            .all(Result::is_err)
    );
}

#[test]
fn plain_calls() {
    assert_completes(async |locks, key| locks.lock(key).wait(DEADLINE).run(async |_| ()).await);
}

#[test]
fn fenced_calls_with_several_keys() {
    assert_completes(async |locks, key| {
        locks
            .lock_all([key, "other".into()])
            .fenced(true)
            .run(async |_| ())
            .await
    });
}

#[test]
fn permits() {
    assert_completes(async |locks, key| locks.lock(key).permits(2).run(async |_| ()).await);
}

#[test]
fn jobs() {
    assert_completes(async |locks, key| locks.lock(key).every(HOUR).run(async |_| Ok(())).await?);
}

#[test]
fn stored_results() {
    assert_completes(async |locks, key| {
        locks
            .lock(key)
            .remember(HOUR)
            .run(|_| async { Ok(()) })
            .await?
            .map(drop)
    });
}

#[test]
fn calls_that_wait_for_a_busy_lock() {
    let fleet = Fleet::start(1);
    fleet.servers()[0].command::<()>(&["SET", "k", "another client"]);
    let outcomes = run_loop(&fleet.manager(), async |locks, _| {
        locks
            .lock("k")
            .wait(Duration::from_millis(5))
            .run(async |_| ())
            .await
    });
    assert!(
        outcomes
            .into_iter()
            .all(|outcome| outcome.unwrap_err().is_busy())
    );
}

#[test]
fn calls_leave_the_budget_to_a_body_that_needs_it() {
    assert_completes(async |locks, key| {
        let is_last = key == (CALLS - 1).to_string();
        let call = locks.lock(key).run(async |_| {
            if is_last {
                drop(tokio::sync::Mutex::new(()).lock().await);
            }
        });
        call.await
    });
}
