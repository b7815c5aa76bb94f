//! A process stalls between getting a lock and starting its body.

use lock_runtime::LockManager;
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
