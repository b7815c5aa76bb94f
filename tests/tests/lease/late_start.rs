//! A process stalls between getting a lock and starting its body.

use lock_runtime::{LockError, LockManager, OnLost};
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
    assert!(matches!(error, LockError::Lost { .. }), "{error}");
}
