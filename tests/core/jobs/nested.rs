//! A job inside a job: the outer run is no success while the inner one has work left.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager, LockRequest, Once, distributed_lock};
use lock_tests::logs;
use std::assert_matches;
use std::time::Duration;
use tokio::spawn;
use tokio::time::{Instant, sleep, timeout};

const FIRST: u32 = 1;
const INNER: &str = "inner";

#[distributed_lock(key = INNER, ttl = "30s", max_hold = "30d", tick = FIRST)]
async fn with_tick() {
    work().await;
}

#[distributed_lock(key = INNER, ttl = "30s", every = "24h", on_cancel = finish, max_hold = "30d")]
async fn with_every() {
    work().await;
}

#[distributed_lock(
    key = INNER,
    ttl = "30s",
    cron = "@daily",
    max_hold = "30d"
)]
async fn with_cron() {
    work().await;
}

#[distributed_lock(key = "tenant", ttl = "30s", max_hold = "30d", tick = FIRST)]
#[distributed_lock(key = "inner", ttl = "30s", on_busy = skip)]
async fn with_second_attribute() {
    work().await;
}

#[distributed_lock(key = "tenant:{tenant}", ttl = "30s", max_hold = "30d", tick = FIRST, name = "tenant")]
#[distributed_lock(key = "ledger", ttl = "30s", on_busy = skip)]
async fn bill(tenant: u32) {}

#[tokio::test(start_paused = true)]
async fn another_job_with_the_same_second_lock_does_not_make_up_for_a_skipped_one() {
    let locks = at_midnight();
    let held = locks.lock("ledger").ttl(TTL).acquire().await.unwrap();
    let night = async {
        bill(1).await;
        drop(held);
        bill(2).await;
    };
    assert!(!succeeds(&locks, locks.scope(night)).await);
    assert!(has_succeeded(&locks, "tenant:2").await);
}

const KINDS: [&str; 4] = ["tick", "every", "cron", "by hand"];

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_second_attribute_counts_too() {
    for is_renewed in [true, false] {
        let locks = at_midnight();
        let _held = locks
            .lock("inner")
            .ttl(TTL)
            .extend(is_renewed)
            .acquire()
            .await
            .unwrap();
        let succeeded = succeeds(&locks, locks.scope(with_second_attribute())).await;
        assert_eq!(
            (succeeded, has_succeeded(&locks, "tenant").await),
            (!is_renewed, !is_renewed)
        );
    }
}

async fn inner(kind: &str) {
    match kind {
        "tick" => with_tick().await,
        "every" => with_every().await,
        "cron" => with_cron().await,
        _ => drop(
            job(&lock_runtime::installed().unwrap(), "inner")
                .run(|_| work())
                .await,
        ),
    }
}

#[distributed_lock(key = "outer", ttl = "30s", cron = "@daily", max_hold = "30d")]
async fn outer(kind: &'static str) {
    inner(kind).await;
}

#[distributed_lock(key = "outermost", ttl = "30s", max_hold = "30d", tick = FIRST, on_cancel = finish)]
async fn outermost(kind: &'static str) {
    outer(kind).await;
}

fn at_midnight() -> LockManager {
    LockManager::in_memory_at(time("01 00:00"))
}

fn job(locks: &LockManager, key: &str) -> LockRequest<Once> {
    locks.lock(key).ttl(TTL).tick(1)
}

async fn has_succeeded(locks: &LockManager, key: &str) -> bool {
    locks.inspect(key).await.unwrap().last_run.is_some()
}

/// Whether a job with this body is recorded as a success.
async fn succeeds(locks: &LockManager, body: impl Future) -> bool {
    let run = job(locks, "outer").run(|_| async { drop(body.await) });
    run.await.unwrap();
    // An inner job may finish in its own task.
    sleep(HOUR).await;
    has_succeeded(locks, "outer").await
}

#[tokio::test(start_paused = true)]
async fn it_waits_until_the_lock_of_a_killed_holder_has_expired() {
    for kind in KINDS {
        let locks = at_midnight();
        let _killed = locks
            .lock("inner")
            .ttl(TTL)
            .extend(false)
            .acquire()
            .await
            .unwrap();
        locks.scope(outermost(kind)).await;
        assert_eq!(begun().len(), 1, "{kind}");
        assert!(has_succeeded(&locks, "outermost").await, "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn if_it_stays_busy_each_enclosing_job_runs_again() {
    logs::capture();
    for kind in KINDS {
        let locks = at_midnight();
        let holder = locks.lock("inner").ttl(TTL).acquire().await.unwrap();
        let began = Instant::now();
        locks.scope(outermost(kind)).await;
        assert!((TTL..TTL * 2).contains(&began.elapsed()), "{kind}");
        for key in ["outer", "outermost"] {
            assert!(!has_succeeded(&locks, key).await, "{kind}, {key}");
        }
        drop(holder);
        locks.scope(outermost(kind)).await;
        assert_eq!(begun().len(), 1, "{kind}");
        assert!(has_succeeded(&locks, "outermost").await, "{kind}");
    }
    assert_eq!(logged("job inside a job is still busy").len(), KINDS.len());
}

#[tokio::test(start_paused = true)]
async fn the_log_says_if_an_operator_has_paused_it() {
    logs::capture();
    let locks = at_midnight();
    locks.pause("inner", HOUR).await.unwrap();
    locks.scope(outer("tick")).await;
    assert_eq!(logged("inside a job is paused by an operator").len(), 1);
    assert_eq!(logged("still busy after its wait").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn repeat_logs_the_cause_and_makes_another_attempt() {
    logs::capture();
    let locks = pod();
    let holder = locks.lock("inner").ttl(TTL).acquire().await.unwrap();
    spawn(locks.repeat(|| outer("tick")));
    until("01 00:10").await;
    drop(holder);
    until("01 02:00").await;
    assert_eq!(begun(), ["01 00:20"]);
    let failures = logged("job failed");
    assert_matches!(&failures[..], [line] if line.contains("with_tick"), "{failures:?}");
    assert_eq!(logged("job missed"), [] as [String; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_a_lost_lock_and_a_cancellation_are_no_success() {
    let locks = at_midnight();
    assert!(!succeeds(&locks, LockManager::unavailable().scope(with_tick())).await);
    let lost = job(&locks, "inner").max_hold(TTL).run(|_| sleep(MINUTE));
    assert!(!succeeds(&locks, lost).await);
    let lost = job(&locks, "inner").max_hold(TTL).finish_on_cancel();
    assert!(!succeeds(&locks, lost.run(|_| sleep(MINUTE))).await);
    let finishes = job(&locks, "inner")
        .finish_on_cancel()
        .run(|_| sleep(MINUTE));
    let lost = locks
        .lock("between")
        .ttl(TTL)
        .max_hold(TTL)
        .run(|_| finishes);
    assert!(!succeeds(&locks, Box::pin(lost)).await);
    let slow = job(&locks, "inner").run(|_| sleep(MINUTE));
    assert!(!succeeds(&locks, async { timeout(SECOND, slow).await }).await);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_done_or_not_due_or_finishes_later_is_no_obstacle() {
    let locks = at_midnight();
    locks.scope(with_tick()).await;
    assert!(succeeds(&locks, locks.scope(with_tick())).await);
    let locks = LockManager::in_memory_at(time("01 12:00"));
    assert!(succeeds(&locks, locks.scope(with_cron())).await);
    let locks = at_midnight();
    let given_up = async { timeout(Duration::from_millis(10), locks.scope(with_every())).await };
    assert!(succeeds(&locks, given_up).await);
}

#[tokio::test(start_paused = true)]
async fn the_outer_body_decides_about_an_error_of_the_inner_body() {
    let locks = at_midnight();
    let fails = job(&locks, "inner").run(|_| async { Err::<(), _>("no address") });
    assert!(succeeds(&locks, fails).await);
}

#[tokio::test(start_paused = true)]
async fn a_second_call_in_the_same_run_makes_up_for_a_busy_one() {
    let locks = at_midnight();
    let holder = locks.lock("inner").ttl(TTL).acquire().await.unwrap();
    let body = async {
        let busy = job(&locks, "inner").run(|_| work()).await;
        assert_matches!(busy, Err(LockError::Busy { .. }));
        drop(holder);
        job(&locks, "inner").run(|_| work()).await
    };
    assert!(succeeds(&locks, body).await);
}

#[tokio::test(start_paused = true)]
async fn one_busy_job_counts_among_very_many_concurrent_ones() {
    for is_busy in [false, true] {
        let locks = at_midnight();
        let key = if is_busy { "1099" } else { "other" };
        let _holder = locks.lock(key).ttl(TTL).acquire().await.unwrap();
        let all = (0..1100).map(|key| job(&locks, &key.to_string()).run(|_| sleep(SECOND)));
        assert_eq!(
            succeeds(&locks, futures_util::future::join_all(all)).await,
            !is_busy
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_for_one_tick_does_not_make_up_for_another_that_stayed_busy() {
    #[distributed_lock(key = INNER, ttl = "3s", max_hold = "30d", tick = number)]
    async fn inner(number: u32) {
        work().await;
    }
    #[distributed_lock(key = "night", ttl = "3s", max_hold = "30d", tick = FIRST)]
    async fn night(rival: Option<lock_runtime::Lease>) {
        inner(10).await;
        drop(rival);
        inner(1).await;
    }

    let locks = pod();
    let rival = locks.lock("inner").acquire().await.unwrap();
    locks.scope(night(Some(rival))).await;
    assert_eq!(SUCCESSES.get(), 1);
    locks.scope(night(None)).await;
    assert_eq!(SUCCESSES.get(), 2);
}
