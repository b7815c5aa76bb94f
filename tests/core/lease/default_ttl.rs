//! A call without `ttl`.

use lock_runtime::{Lease, LockError, LockManager, distributed_lock, memory};
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A lease has its TTL without the time by which clocks may differ.
#[track_caller]
fn assert_ttl(remaining: Duration, ttl: Duration) {
    assert!((ttl * 9 / 10..=ttl).contains(&remaining), "{remaining:?}");
}

#[tokio::test(start_paused = true)]
async fn it_is_30_seconds_and_the_lock_is_renewed() {
    #[distributed_lock(key = "k", lease = lease)]
    async fn work() -> Result<Duration, LockError> {
        let remaining = lease.remaining();
        tokio::time::sleep(100 * SECOND).await;
        Ok(remaining)
    }
    let locks = LockManager::in_memory();
    assert_ttl(locks.scope(work()).await.unwrap(), 30 * SECOND);
    let leader = locks
        .lead("k")
        .run(|term| async move { term.lease().remaining() });
    assert_ttl(leader.await.unwrap(), 30 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn it_is_at_most_max_hold_and_half_of_the_time_in_which_a_job_may_begin() {
    let locks = LockManager::in_memory_at(std::time::UNIX_EPOCH + 1_893_456_000 * SECOND);
    let read = |lease: Arc<Lease>| async move { Some(lease.remaining()) };
    let limited = locks.lock("a").max_hold(7 * SECOND).run(read).await;
    assert_ttl(limited.unwrap().unwrap(), 7 * SECOND);
    for (job, ttl) in [
        (locks.lock("b").every(SECOND / 10), SECOND / 20),
        (locks.lock("c").every(3600 * SECOND), 30 * SECOND),
        (locks.lock("d").cron("*/10 * * * * *"), 5 * SECOND),
        (
            locks.lock("e").cron("@daily").catch_up(8 * SECOND),
            4 * SECOND,
        ),
        (locks.lock("f").cron("@daily"), 30 * SECOND),
        (locks.lock("g").tick(1), 30 * SECOND),
    ] {
        assert_ttl(job.run(read).await.unwrap().unwrap(), ttl);
    }
}

#[tokio::test]
async fn it_is_at_most_max_ttl() {
    let builder = LockManager::builder().node(memory()).max_ttl(20 * SECOND);
    let locks = builder.build().unwrap();
    let lease = locks.lock("k").acquire().await.unwrap();
    assert!(lease.remaining() <= 20 * SECOND);
}

#[tokio::test]
async fn there_is_none_if_it_would_decide_when_the_lock_ends() {
    let locks = LockManager::in_memory();
    for (request, text) in [
        (locks.lock("k").extend(false), "it is missing"),
        (locks.lock("k").hold_at_least(SECOND), "it is missing"),
        (locks.lock("k").ttl(Duration::ZERO), "it is zero"),
    ] {
        let error = request.acquire().await.unwrap_err();
        assert_matches!(error, LockError::InvalidTtl { .. });
        assert!(error.to_string().contains(text), "{error}");
    }
}
