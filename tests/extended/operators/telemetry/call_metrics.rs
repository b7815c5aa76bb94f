//! The metrics of calls. Each call is counted once, even if it is cancelled.

use crate::operators::telemetry::metrics_recorder::{self, counter, gauge, samples};
use lock_runtime::{LockManager, OnLost};
use lock_tests::{DEADLINE, eventually};
use std::time::Duration;
use tokio::sync::oneshot;

const TTL: Duration = Duration::from_secs(30);

const OUTCOMES: [&str; 5] = ["acquired", "busy", "no_quorum", "refused", "cancelled"];

fn calls(name: &str, outcome: &str) -> u64 {
    let labels = [("name", name), ("outcome", outcome)];
    counter("lock_acquisitions_total", &labels).unwrap_or(0)
}

fn waiters(name: &str) -> Option<f64> {
    gauge("lock_waiters", &[("name", name)])
}

fn holds(name: &str) -> usize {
    samples("lock_hold_seconds", &[("name", name)]).len()
}

/// Each call has one outcome and one waiting time. Each acquired lock has one duration. No caller is waiting.
async fn assert_each_call_counted_once(name: &str, expected: u64) {
    eventually(DEADLINE, "all locks are released", || {
        holds(name) as u64 == calls(name, "acquired")
    })
    .await;
    let all: Vec<_> = OUTCOMES.map(|outcome| calls(name, outcome)).into();
    assert_eq!(all.iter().sum::<u64>(), expected, "{OUTCOMES:?} {all:?}");
    for outcome in OUTCOMES {
        let labels = [("name", name), ("outcome", outcome)];
        let waits = samples("lock_wait_seconds", &labels).len();
        assert_eq!(waits as u64, calls(name, outcome), "{outcome}");
    }
    let ratios = samples("lock_hold_ratio", &[("name", name)]).len();
    assert_eq!(ratios, holds(name));
    assert_eq!(waiters(name), Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn each_holder_of_a_lock_that_is_handed_over_has_its_own_duration() {
    metrics_recorder::install();
    let locks = LockManager::in_memory();
    let request = || locks.lock("k").name("handed over").ttl(TTL).wait(TTL);
    let first = request().acquire().await.expect("the lock is free");
    let next = tokio::spawn(request().acquire());
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(waiters("handed over"), Some(1.0));
    first.release().await.expect("the lock is released");
    let next = next
        .await
        .expect("the task does not panic")
        .expect("the lock is handed over");
    let handovers = counter("lock_handovers_total", &[("name", "handed over")]);
    assert_eq!(handovers, Some(1));
    assert_eq!(holds("handed over"), 1);
    tokio::time::sleep(TTL / 5).await;
    next.release().await.expect("the lock is released");
    let ratios = samples("lock_hold_ratio", &[("name", "handed over")]);
    assert!((ratios[1] - 0.2).abs() < 0.01, "{ratios:?}");
    assert_each_call_counted_once("handed over", 2).await;
}

/// For example, the manager may be in a `static`.
#[tokio::test]
async fn a_recorder_can_be_installed_after_the_manager_was_built() {
    let locks = LockManager::in_memory();
    metrics_recorder::install();
    let lease = locks.lock("k").name("late").ttl(TTL).acquire().await;
    lease
        .expect("the lock is free")
        .release()
        .await
        .expect("the lock is released");
    assert_each_call_counted_once("late", 1).await;
    assert!(metrics_recorder::descriptions().contains_key("lock_waiters"));
    let labels = [("name", "late"), ("reason", "expired")];
    assert_eq!(
        counter("lock_losses_total", &labels),
        Some(0),
        "the counter does not start at zero"
    );
}

mod heavy {
    use super::*;
    use lock_tests::{Fleet, dropped_after};
    use tokio::task::JoinSet;

    /// Calls are cancelled before the first poll, while they wait, during the function, and during the release.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn calls_that_are_cancelled_at_random_are_counted_once() {
        const CALLERS: u64 = 24;
        const CALLS_PER_CALLER: u64 = 25;
        metrics_recorder::install();
        let fleet = Fleet::start(3);
        let locks = fleet.ready_manager().await;
        let seed = fastrand::u64(..);
        println!("seed {seed}");
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let locks = locks.clone();
            let mut random = fastrand::Rng::with_seed(seed ^ caller);
            callers.spawn(async move {
                let mut started = 0;
                for _ in 0..CALLS_PER_CALLER {
                    let request = match random.u8(..4) {
                        0 => locks.lock_all(["a", "b"]),
                        1 => locks.lock("a").fenced(true),
                        _ => locks.lock("b"),
                    };
                    let request = request.name("dropped").ttl(TTL).wait(TTL);
                    let duration = Duration::from_micros(random.u64(..1_000));
                    let call = request.run(async move |_| tokio::time::sleep(duration).await);
                    let timeout = Duration::from_micros(random.u64(..8_000));
                    started += 1;
                    match random.u8(..3) {
                        0 => drop(dropped_after(1, call).await),
                        1 => drop(tokio::time::timeout(timeout, call).await),
                        _ => {
                            // A task that is aborted before its first poll does not count. So the first poll is here.
                            let mut call = Box::pin(call);
                            if futures_util::poll!(&mut call).is_pending() {
                                let task = tokio::spawn(call);
                                tokio::time::sleep(timeout).await;
                                task.abort();
                                drop(task.await);
                            }
                        }
                    }
                }
                started
            });
        }
        let mut started = 0;
        while let Some(ended) = callers.join_next().await {
            started += ended.expect("the task does not panic");
        }
        assert!(calls("dropped", "cancelled") > 0 && calls("dropped", "acquired") > 0);
        assert_each_call_counted_once("dropped", started).await;
    }
}

/// The function continues after the shutdown, and exceeds `max_hold` too.
#[tokio::test(start_paused = true)]
async fn a_lock_that_is_lost_by_a_shutdown_counts_as_one_loss() {
    const NAME: &str = "continues after the shutdown";
    metrics_recorder::install();
    let locks = LockManager::in_memory();
    let request = locks.lock("k").ttl(TTL).max_hold(2 * TTL).name(NAME);
    let request = request.on_lost(OnLost::Continue);
    let (held, is_held) = oneshot::channel();
    let call = tokio::spawn(request.run(|_| async {
        held.send(()).expect("the test is waiting");
        tokio::time::sleep(4 * TTL).await;
    }));
    is_held.await.expect("the lock is free");
    locks.shutdown(Duration::ZERO).await;
    let _ = call.await.expect("the task does not panic");
    let lost = |reason| counter("lock_losses_total", &[("name", NAME), ("reason", reason)]);
    let lost = ["shutdown", "max_hold", "expired", "taken", "renewer"].map(lost);
    assert_eq!(lost, [Some(1), Some(0), Some(0), Some(0), Some(0)]);
    assert_each_call_counted_once(NAME, 1).await;
}
