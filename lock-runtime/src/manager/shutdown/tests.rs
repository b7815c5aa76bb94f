//! A shutdown races with a call.

use futures_util::poll;
use tokio::time::sleep;

use super::*;
use crate::quorum::Grant;
use crate::util::preemption;
use crate::{LockManager, OnLost};

const MINUTE: Duration = Duration::from_mins(1);

/// The grace period ends right after each of the call's checks of its lease in turn.
#[tokio::test(start_paused = true)]
async fn no_body_starts_after_a_shutdown_has_released_its_lock() {
    for on_lost in [OnLost::Continue, OnLost::default()] {
        for point in 0.. {
            let locks = LockManager::in_memory();
            let manager = Arc::clone(&locks.inner);
            preemption::plan(point, move || {
                manager.quorum.stop();
                manager.acquirer.renewers.stop();
            });

            let grants = &locks.inner.context.lifecycle.grants;
            let call = locks.lock("k").on_lost(on_lost);
            let held = call.run(|_| async { grants.count() }).await;
            assert!(!matches!(held, Ok(0)), "{on_lost:?} at point {point}");
            assert_eq!(grants.count(), 0, "the call releases its lock");

            if preemption::cancel() {
                assert!(point > 0 && held.is_ok());
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_call_does_not_count_as_a_lock_that_is_left() {
    let locks = LockManager::in_memory();
    let mut shutdown = pin!(locks.shutdown(MINUTE));
    assert!(poll!(&mut shutdown).is_pending());
    sleep(MINUTE).await;

    // A call is in this state between creating its grant and noticing the shutdown.
    let _late = Grant::without_nodes(&locks.inner.quorum, &"k".into(), MINUTE).unwrap();
    assert_eq!(shutdown.await, ShutdownReport::default());
}
