//! A job that returns `Ok` after it has seen a shutdown counts as done, so it logs a warning.

use super::pods::*;
use lock_runtime::{Lease, LockError, distributed_lock};
use lock_tests::logs;
use tokio::time::sleep;

const FIRST: u32 = 1;

async fn until_shutdown(lease: &Lease) {
    while !lease.is_shutting_down() {
        sleep(SECOND).await;
    }
}

/// Shuts down during the job, and returns the number of new warnings.
async fn warnings(job: impl Future) -> usize {
    let count = || logged("WARN message=job returned Ok after it saw the shutdown").len();
    logs::capture();
    let (before, locks) = (count(), pod());
    let shutdown = async {
        sleep(5 * SECOND).await;
        locks.shutdown(MINUTE).await
    };
    tokio::join!(locks.scope(job), shutdown);
    count() - before
}

#[tokio::test(start_paused = true)]
async fn a_cron_or_tick_job_warns_once_however_it_has_seen_the_shutdown() {
    #[distributed_lock(key = "polls", cron = "@daily", lease = lease)]
    async fn polls() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "waits", tick = FIRST, lease = lease, on_cancel = finish)]
    async fn waits() {
        lease.shutting_down().await;
    }
    #[distributed_lock(key = "upper", lease = lease, on_busy = skip)]
    #[distributed_lock(key = "job below", tick = FIRST)]
    async fn job_below() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "job above", tick = FIRST)]
    #[distributed_lock(key = "lower", lease = lease, on_busy = skip)]
    async fn job_above() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "item:{id}", tick = FIRST, lease = lease)]
    async fn item(id: u8) {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "items", tick = FIRST)]
    async fn items() {
        tokio::join!(item(1), item(2), item(3));
    }

    assert_eq!(warnings(items()).await, 1);
    assert_eq!(warnings(polls()).await, 1);
    assert_eq!(warnings(waits()).await, 1);
    assert_eq!(warnings(job_below()).await, 1);
    assert_eq!(warnings(job_above()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_a_periodic_job_and_a_job_that_saw_no_shutdown_do_not_warn() {
    #[distributed_lock(key = "fails", tick = FIRST, lease = lease)]
    async fn fails() -> anyhow::Result<()> {
        until_shutdown(lease).await;
        anyhow::bail!("stopped early")
    }
    #[distributed_lock(key = "periodic", every = "1h", lease = lease)]
    async fn periodic() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "finishes", tick = FIRST, lease = lease)]
    async fn finishes() -> Result<(), LockError> {
        assert!(!lease.is_shutting_down());
        sleep(10 * SECOND).await;
        Ok(())
    }

    assert_eq!(warnings(fails()).await, 0);
    assert_eq!(warnings(periodic()).await, 0);
    assert_eq!(warnings(finishes()).await, 0);
}
