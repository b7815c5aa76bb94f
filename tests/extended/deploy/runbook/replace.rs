//! A new server with another address replaces an old one.

use super::resize::{Outcomes, one_holder, try_during_rollout};
use super::{acquire_after_restart, occupy, process_with_max_ttl, start, start_with, vacate};
use lock_runtime::Lease;
use lock_tests::{Fleet, RedisServer};
use std::time::{Duration, Instant};

const MAX_TTL: Duration = Duration::from_secs(4);

/// During the rollout, some processes have the old list and some have the new one.
#[tokio::test]
async fn if_the_old_server_is_still_running_a_lock_can_have_two_holders() {
    let outcomes = |tried, two_holders| Outcomes { tried, two_holders };
    for (old, new, expected) in [
        (&[0, 1, 2][..], &[0, 1, 3][..], outcomes(3, 2)),
        (&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 5], outcomes(10, 6)),
    ] {
        let fleet = Fleet::start(old.len() + 1);
        fleet.bootstrap().await;
        let outcomes = try_during_rollout(&fleet, old, new).await;
        assert_eq!(outcomes, [expected, expected]);
        fleet.assert_no_keys("*").await;
    }
}

/// The last case replaces two servers at once.
#[tokio::test]
async fn if_the_old_server_is_stopped_first_a_lock_has_one_holder() {
    for (old, new, [of_old, of_new]) in [
        (&[0, 1, 2][..], &[0, 1, 3][..], [1, 3]),
        (&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 5], [4, 10]),
        (&[0, 1, 2, 3, 4], &[0, 1, 2, 5, 6], [1, 10]),
    ] {
        let removed = old.iter().filter(|node| !new.contains(node));
        let fleet = Fleet::start(old.len() + removed.clone().count());
        fleet.bootstrap().await;
        removed.for_each(|&node| fleet.servers()[node].kill());
        let outcomes = try_during_rollout(&fleet, old, new).await;
        assert_eq!(outcomes, [one_holder(of_old), one_holder(of_new)]);
        fleet.assert_no_keys("*").await;
    }
}

/// The first rollout adds the new server, and the second one removes the old one.
#[tokio::test]
async fn with_two_rollouts_the_old_server_can_run_until_the_end() {
    for (old, with_both, new, counts) in [
        (&[0, 1, 2][..], &[0, 1, 2, 3][..], &[0, 1, 3][..], [3, 4, 3]),
        (
            &[0, 1, 2, 3, 4],
            &[0, 1, 2, 3, 4, 5],
            &[0, 1, 2, 3, 5],
            [10, 15, 10],
        ),
    ] {
        let fleet = Fleet::start(with_both.len());
        fleet.bootstrap().await;
        let [of_old, of_both, of_new] = counts.map(one_holder);
        let first = try_during_rollout(&fleet, old, with_both).await;
        assert_eq!(first, [of_old, of_both]);
        let second = try_during_rollout(&fleet, with_both, new).await;
        assert_eq!(second, [of_both, of_new]);
        fleet.assert_no_keys("*").await;
    }
}

/// A holder gets its lock on A and on the old server C, and then C is stopped.
async fn hold_and_stop_c(fleet: &Fleet) -> Lease {
    fleet.bootstrap().await;
    let [a, b, c, ..] = fleet.servers() else {
        unreachable!("the fleet has three servers")
    };
    let holder = start(process_with_max_ttl([a, b, c], MAX_TTL)).await;
    occupy([b], "k");
    let request = holder.lock("k").ttl(MAX_TTL).extend(false);
    let lease = request.acquire().await.expect("free on A and C");
    c.kill();
    vacate([b], "k").await;
    lease
}

/// The vote of the new server already counts, but it does not know the lock that the old server granted.
#[tokio::test]
async fn if_the_new_server_starts_too_early_a_lock_can_have_two_holders() {
    let fleet = Fleet::start(4);
    let lease = hold_and_stop_c(&fleet).await;
    let rival = start_with(&fleet, &[0, 1, 3]).await;
    let second = rival.lock("k").ttl(MAX_TTL).acquire().await;
    let second = second.expect("free on B and the new server");
    assert!(!lease.is_lost(), "the first holder lost the lock");
    second.release().await.expect("the lock is released");
}

/// The vote of the new server does not count until all locks of the old server have expired. The operator does not have
/// to wait.
#[tokio::test]
async fn if_the_new_server_starts_after_the_old_one_has_stopped_a_lock_has_one_holder() {
    let fleet = Fleet::start(3);
    let lease = hold_and_stop_c(&fleet).await;
    let stopped = Instant::now();
    let new = RedisServer::start();
    let servers = fleet.servers()[..2].iter().chain([&new]);
    let rival = start(process_with_max_ttl(servers, MAX_TTL)).await;
    let second = acquire_after_restart(&rival, &new, MAX_TTL, stopped).await;
    assert!(lease.is_lost(), "{:?} remaining", lease.remaining());
    second.release().await.expect("the lock is released");
}
