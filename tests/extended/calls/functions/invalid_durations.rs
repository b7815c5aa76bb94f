//! Durations that are only known at run time are checked before the lock is requested.

#![allow(clippy::panic, clippy::unwrap_used)]

use std::assert_matches;
use std::time::Duration;

use lock_runtime::{LockError, LockManager, distributed_lock};

const MINUTE: Duration = Duration::from_mins(1);

#[distributed_lock(key = "k", ttl = ttl, manager = locks)]
async fn with_ttl(locks: &LockManager, ttl: Duration) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", max_hold = max_hold, hold_at_least = "2s", manager = locks)]
async fn with_max_hold(locks: &LockManager, max_hold: Duration) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", hold_at_least = "61s", manager = locks)]
async fn hold_at_least_above_max_ttl(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", hold_at_least = least, max_hold = most, manager = locks)]
async fn with_hold_at_least(
    locks: &LockManager,
    least: Duration,
    most: Duration,
) -> Result<(), LockError> {
    Ok(())
}

fn locks() -> LockManager {
    LockManager::builder()
        .node(lock_runtime::memory())
        .max_ttl(MINUTE)
        .build()
        .unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
fn assert_refused(outcome: Result<(), LockError>, reason: &str) {
    let error = outcome.unwrap_err();
    assert_matches!(error, LockError::InvalidTtl { .. });
    assert!(error.to_string().contains(reason), "{error}");
}

#[tokio::test]
async fn invalid_combinations_are_refused_with_a_reason() {
    let locks = locks();
    let second = Duration::from_secs(1);
    assert_refused(with_ttl(&locks, Duration::ZERO).await, "it is zero");
    assert!(with_ttl(&locks, MINUTE + second).await.is_ok());
    assert_refused(
        with_max_hold(&locks, second * 7).await,
        "longer than max_hold",
    );
    assert_refused(
        hold_at_least_above_max_ttl(&locks).await,
        "hold_at_least (61s) is longer than max_ttl",
    );
    assert_refused(
        with_hold_at_least(&locks, second * 9, second * 8).await,
        "hold_at_least (9s) is longer than max_hold",
    );
    assert!(
        locks.lock("k").ttl(second).acquire().await.is_ok(),
        "an invalid call has acquired the lock"
    );
}

/// The compile-time check of the attribute has the same limit.
#[tokio::test]
async fn the_shortest_valid_ttl_is_three_milliseconds() {
    let locks = locks();
    assert_refused(
        with_ttl(&locks, Duration::from_millis(2)).await,
        "too short",
    );
    // Such a short lease may expire before the body starts, which is a different error.
    if let Err(error) = with_ttl(&locks, Duration::from_millis(3)).await {
        assert!(!matches!(error, LockError::InvalidTtl { .. }), "{error}");
    }
}
