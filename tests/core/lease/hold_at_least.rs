//! `hold_at_least` keeps a lock for exactly this time, even if the function ends earlier.

use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::assert_matches;
use std::time::Duration;
use tokio::time::{Instant, advance};

const TTL: Duration = Duration::from_secs(30);
const HOLD: Duration = Duration::from_secs(2);
const MILLISECOND: Duration = Duration::from_millis(1);

async fn is_free(locks: &LockManager) -> bool {
    match locks.lock("k").ttl(TTL).acquire().await {
        Ok(lease) => {
            lease.release().await.expect("release failed");
            true
        }
        Err(error) => {
            assert!(error.is_busy(), "{error}");
            false
        }
    }
}

/// `call` acquires the lock and ends after at most half of [`HOLD`].
async fn assert_held_long_enough(call: impl AsyncFnOnce(&LockManager)) {
    let locks = LockManager::in_memory();
    let started = Instant::now();
    call(&locks).await;
    assert!(
        started.elapsed() <= HOLD / 2,
        "the call did not return early"
    );
    assert!(!is_free(&locks).await, "the lock is free after the call");
    let remaining = HOLD.saturating_sub(started.elapsed());
    advance(remaining.saturating_sub(MILLISECOND)).await;
    assert!(!is_free(&locks).await, "the lock is free too early");
    advance(2 * MILLISECOND).await;
    assert!(is_free(&locks).await, "the lock is held for too long");
}

#[tokio::test(start_paused = true)]
async fn the_lock_stays_if_the_function_returns_early() {
    assert_held_long_enough(async |locks| {
        let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
        let returned = request.run(|_| tokio::time::sleep(HOLD / 2)).await;
        returned.expect("acquire failed");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_stays_if_the_function_fails() {
    assert_held_long_enough(async |locks| {
        let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
        let failed = request.run(|_| async { Err::<(), _>("failed") }).await;
        assert_eq!(failed.expect("acquire failed"), Err("failed"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_stays_if_the_function_panics() {
    assert_held_long_enough(async |locks| {
        let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
        let panicked = tokio::spawn(request.run(|_| async { panic!("on purpose") })).await;
        assert!(panicked.expect_err("no panic").is_panic());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_stays_if_the_call_is_cancelled() {
    assert_held_long_enough(async |locks| {
        let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
        let call = request.run(|_| std::future::pending::<()>());
        let cancelled = tokio::time::timeout(HOLD / 2, call).await;
        cancelled.expect_err("the function returned");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_stays_if_the_lease_is_dropped() {
    assert_held_long_enough(async |locks| {
        let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
        drop(request.acquire().await.expect("acquire failed"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_function_that_runs_longer_releases_its_lock_at_once() {
    let locks = LockManager::in_memory();
    let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD);
    let returned = request.run(|_| tokio::time::sleep(HOLD)).await;
    returned.expect("acquire failed");
    assert!(is_free(&locks).await);
}

#[tokio::test(start_paused = true)]
async fn hold_at_least_may_exceed_ttl_but_not_max_ttl() {
    let locks = LockManager::in_memory();
    let request = |hold| {
        let request = locks.lock("k").ttl(Duration::from_secs(1));
        request.hold_at_least(hold)
    };
    let returned = request(HOLD).run(|_| async {}).await;
    returned.expect("acquire failed");
    advance(HOLD.saturating_sub(MILLISECOND)).await;
    assert!(!is_free(&locks).await);
    advance(MILLISECOND).await;
    assert!(is_free(&locks).await);

    for hold in [Duration::from_secs(61), Duration::MAX] {
        let rejected = request(hold).run(|_| async {}).await;
        assert_matches!(rejected, Err(LockError::InvalidTtl { .. }));
    }
}

#[tokio::test]
async fn servers_keep_the_lock_for_hold_at_least() {
    let fleet = Fleet::start(5);
    let locks = fleet.manager();
    let request = locks.lock("k").ttl(TTL).hold_at_least(HOLD).wait(DEADLINE);
    request.run(|_| async {}).await.expect("acquire failed");
    let nodes = fleet.nodes_with("k");
    assert!(nodes >= 3, "the lock is on {nodes} nodes");
    eventually(DEADLINE, "every node has shortened its TTL", || {
        let servers = fleet.servers().iter();
        let mut holders = servers.filter(|server| server.exists("k"));
        holders.all(|server| server.pttl("k") <= 2_000)
    })
    .await;
    fleet.assert_no_keys("k").await;
}

#[tokio::test]
async fn servers_release_the_lock_at_once_if_hold_at_least_is_below_a_millisecond() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    for hold in [Duration::ZERO, Duration::from_nanos(1)] {
        let request = locks.lock("k").ttl(TTL).hold_at_least(hold);
        request.run(|_| async {}).await.expect("acquire failed");
        fleet.assert_no_keys("k").await;
    }
}
