//! A process stalls between getting a lock and starting its body.

use lock_runtime::{LockError, LockManager, OnLost, distributed_lock};
use std::assert_matches;
use std::time::Duration;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn a_lease_that_starts_with_little_time_is_renewed_in_time() {
    let locks = LockManager::in_memory();
    let lock = || locks.lock("k").ttl(TTL).wait(TTL);
    for percent in [0, 50, 70, 80, 95] {
        let first = lock().acquire().await.unwrap();
        let mut call = Box::pin(lock().run(|lease| async move {
            assert!(lease.remaining() <= TTL * (100 - percent) / 100);
            sleep(3 * TTL).await;
        }));
        assert!(futures_util::poll!(&mut call).is_pending());
        // This hands the lock to the call, which is not polled for a while.
        drop(first);
        sleep(TTL * percent / 100).await;
        call.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_does_not_start_after_its_lock_has_expired_even_if_it_would_continue() {
    let locks = LockManager::in_memory();
    let lock = locks
        .lock("k")
        .ttl(TTL)
        .extend(false)
        .on_lost(OnLost::Continue);
    let mut call = Box::pin(lock.finish_on_cancel().run(|_| async {}));
    while futures_util::poll!(&mut call).is_pending() && locks.stats().acquired == 0 {
        tokio::task::yield_now().await;
    }

    // The body's task has been spawned, but not polled yet.
    tokio::time::advance(2 * TTL).await;
    let error = call.await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
}

#[distributed_lock(key = "upper", wait = "1m")]
#[distributed_lock(key = "lower", ttl = "10s", extend = false, on_lost = continue)]
async fn in_place() -> Result<&'static str, LockError> {
    sleep(2 * TTL).await;
    Ok("ran")
}

#[distributed_lock(key = "upper", wait = "1m", on_cancel = finish)]
#[distributed_lock(key = "middle")]
#[distributed_lock(key = "lower", ttl = "10s", extend = false, on_lost = continue)]
async fn in_task() -> Result<&'static str, LockError> {
    sleep(2 * TTL).await;
    Ok("ran")
}

#[distributed_lock(key = "upper", wait = "1m")]
#[tracing::instrument]
#[distributed_lock(key = "lower", ttl = "10s", extend = false, on_lost = continue)]
async fn traced() -> Result<&'static str, LockError> {
    sleep(2 * TTL).await;
    Ok("ran")
}

/// Calls the function while its upper lock is held for `time`.
async fn behind_a_holder<T>(time: Duration, call: impl Future<Output = T>) -> T {
    let locks = LockManager::in_memory();
    let holder = locks.lock("upper").run(|_| sleep(time));
    tokio::join!(biased; holder, locks.scope(call)).1
}

#[tokio::test(start_paused = true)]
async fn a_stacked_lock_that_would_continue_must_last_until_the_body_starts() {
    for result in [
        behind_a_holder(2 * TTL, in_place()).await,
        behind_a_holder(2 * TTL, in_task()).await,
        behind_a_holder(2 * TTL, traced()).await,
    ] {
        let is_lost =
            matches!(&result, Err(LockError::Lost { key, .. }) if key.as_str() == "lower");
        assert!(is_lost, "{result:?}");
    }

    assert_eq!(behind_a_holder(TTL / 2, in_place()).await.unwrap(), "ran");
    assert_eq!(behind_a_holder(TTL / 2, in_task()).await.unwrap(), "ran");
    assert_eq!(behind_a_holder(TTL / 2, traced()).await.unwrap(), "ran");
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_lock_ends_before_its_body_starts_is_not_done() {
    #[distributed_lock(key = "upper", wait = "1m", on_busy = skip)]
    #[distributed_lock(key = "job", every = "1h", ttl = "10s", extend = false, on_lost = continue, name = "job")]
    async fn job() -> Option<&'static str> {
        Some("ran")
    }

    let twice = async { (job().await, job().await) };
    let results = behind_a_holder(TTL * 3 / 2, twice).await;
    assert_eq!(results, (None, Some("ran")));
}
