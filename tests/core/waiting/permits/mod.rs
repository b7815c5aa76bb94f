//! `permits`: at most so many functions run at a time.

mod preempted;
mod servers;
mod stacked;
mod stress;

use futures_util::future::{join_all, try_join_all};
use lock_runtime::{Lease, LockError, LockManager, LockRequest, distributed_lock};
use lock_tests::dropped_after;
use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(30);

fn one_of(locks: &LockManager, permits: usize) -> LockRequest {
    locks.lock("exports").ttl(TTL).permits(permits)
}

/// All calls try once, and at the same moment.
async fn take(locks: &LockManager, permits: usize, calls: usize) -> Vec<Lease> {
    let calls = (0..calls).map(|_| one_of(locks, permits).acquire());
    try_join_all(calls).await.unwrap()
}

fn indices(leases: &[Lease]) -> Vec<usize> {
    let unique: BTreeSet<_> = leases.iter().map(Lease::permit).collect();
    assert_eq!(unique.len(), leases.len());
    unique.into_iter().collect()
}

#[distributed_lock(key = "exports", ttl = "30s", wait = "1m", permits = 3, lease = lease)]
async fn export(time: Duration, begun: impl FnOnce()) -> Result<usize, LockError> {
    begun();
    sleep(time).await;
    Ok(lease.permit())
}

#[tokio::test(start_paused = true)]
async fn three_run_at_a_time_in_the_order_of_their_calls() {
    for (millis, are_handed_over) in [(10, true), (1000, false)] {
        let (locks, order, began) = (
            LockManager::in_memory(),
            &RefCell::new(Vec::new()),
            Instant::now(),
        );
        let time = Duration::from_millis(millis);
        let calls = (0..9).map(|call| {
            export(time, move || {
                order.borrow_mut().push((call, began.elapsed()));
            })
        });
        let permits = locks.scope(try_join_all(calls)).await.unwrap();
        assert_eq!(BTreeSet::from_iter(permits), [0, 1, 2].into());
        for (position, (call, at)) in (0..).zip(order.take()) {
            assert_eq!(
                (call, at.as_millis() / time.as_millis()),
                (position, position / 3)
            );
        }
        assert_eq!(locks.stats().handed_over > 0, are_handed_over);
        assert_eq!(locks.shutdown(Duration::ZERO).await.left, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_is_busy_only_if_all_permits_are_held() {
    let locks = LockManager::in_memory();
    let mut held = take(&locks, 3, 3).await;
    sleep(Duration::from_secs(1)).await;
    let error = one_of(&locks, 3).acquire().await.unwrap_err();
    assert!(error.is_busy() && error.key() == Some("exports"), "{error}");
    assert_eq!(error.retry_after(), Some(Duration::from_secs(29)));
    let began = Instant::now();
    let waited = one_of(&locks, 3).wait(TTL * 2).acquire().await;
    assert!(waited.unwrap_err().is_busy() && began.elapsed() == TTL * 2);

    let mut waiting = Box::pin(one_of(&locks, 3).wait_forever().acquire());
    assert!(futures_util::poll!(&mut waiting).is_pending());
    held.truncate(1);
    let (first, second) = tokio::join!(one_of(&locks, 3).acquire(), waiting);
    held.extend([first.unwrap(), second.unwrap()]);
    assert_eq!(indices(&held), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn different_numbers_admit_at_most_the_larger_one() {
    let locks = LockManager::in_memory();
    let plain = locks.lock("exports").ttl(TTL).acquire().await.unwrap();
    let three = take(&locks, 3, 2).await;
    let mut waiting = Box::pin(one_of(&locks, 3).wait_forever().acquire());
    assert!(futures_util::poll!(&mut waiting).is_pending());
    let five = take(&locks, 5, 2).await;
    assert_eq!((indices(&three), indices(&five)), (vec![1, 2], vec![3, 4]));
    assert!(one_of(&locks, 5).acquire().await.unwrap_err().is_busy());
    drop(plain);
    let first = waiting.await.unwrap();
    assert_eq!(first.permit(), 0);
    let plain = locks.lock("exports").ttl(TTL).acquire().await;
    assert!(plain.unwrap_err().is_busy());
}

#[tokio::test]
async fn a_call_inside_a_permit_of_its_key_is_already_held() {
    let locks = LockManager::in_memory();
    for inner in [one_of(&locks, 3), locks.lock("exports").ttl(TTL)] {
        let nested = one_of(&locks, 3).run(|_| inner.acquire()).await.unwrap();
        assert_matches!(nested, Err(LockError::AlreadyHeld { .. }));
    }
}

#[tokio::test]
async fn a_wrong_request_is_an_error() {
    let locks = LockManager::in_memory();
    let lock = || locks.lock("k").ttl(TTL);
    let mut errors = Vec::new();
    for number in [-1, 0, 1025, 65_537] {
        errors.push(lock().permits(number).acquire().await.unwrap_err());
    }
    let several = locks.lock_all(["a", "b"]).ttl(TTL).permits(2);
    errors.push(several.acquire().await.unwrap_err());
    errors.push(lock().permits(2).fenced(true).acquire().await.unwrap_err());
    errors.push(
        lock()
            .permits(2)
            .every(TTL)
            .run(|_| async {})
            .await
            .unwrap_err(),
    );
    let remembers = lock().permits(2).remember(TTL);
    errors.push(
        remembers
            .run(|_| async { Ok::<_, ()>(1) })
            .await
            .unwrap_err(),
    );
    for error in errors {
        let is_invalid = matches!(error, LockError::InvalidCall { .. });
        assert!(
            is_invalid && error.to_string().contains("`permits`"),
            "{error}"
        );
    }
    let reserved = locks.lock("{k}:lock-permit:1").ttl(TTL).acquire().await;
    assert_matches!(reserved, Err(LockError::InvalidKey { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_permit_can_stay_after_its_function() {
    let (locks, began) = (LockManager::in_memory(), Instant::now());
    let request = one_of(&locks, 2)
        .wait_forever()
        .hold_at_least(Duration::from_secs(1));
    let calls = (0..6).map(|_| request.clone().run(|_| async { began.elapsed().as_secs() }));
    assert_eq!(try_join_all(calls).await.unwrap(), [0, 0, 1, 1, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_and_a_shutdown_leave_no_permit() {
    let locks = LockManager::in_memory();
    let call = || locks.scope(export(Duration::from_millis(5), || {}));
    for polls in 0..8 {
        join_all((0..7).map(|later| dropped_after(polls + later % 3, call()))).await;
        drop(take(&locks, 3, 3).await);
    }
    let held = take(&locks, 3, 3).await;
    let stop = async {
        sleep(Duration::from_secs(1)).await;
        locks.shutdown(Duration::ZERO).await
    };
    let (refused, report) = tokio::join!(join_all([call(), call()]), stop);
    let is_refused = |call: &_| matches!(call, Err(LockError::ShuttingDown { .. }));
    assert!(refused.iter().all(is_refused), "{refused:?}");
    assert!(report.left == 0 && held.iter().all(Lease::is_lost));
}
