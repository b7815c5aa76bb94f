//! Only the holder can release a lock, and it gets an error if it has lost the lock.

use super::OTHER_CLIENT;
use lock_runtime::{LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually};
use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Longer than any test takes, so a key that is gone was released and did not expire.
const TTL: Duration = Duration::from_mins(1);

fn request(locks: &LockManager) -> LockRequest {
    locks.lock("k").ttl(TTL)
}

#[tokio::test]
async fn an_expired_holder_does_not_release_the_lock_of_the_next_one() {
    let fleet = Fleet::start(5);
    let (ours, theirs) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let expired = ours.lock("k").ttl(Duration::from_millis(100)).extend(false);
    let expired = expired.wait(DEADLINE).acquire().await.expect("free");
    let next = request(&theirs).wait(DEADLINE).acquire().await;
    let next = next.expect("the first lease has expired");
    assert!(expired.is_lost());
    let error = expired.release().await.expect_err("expired");
    assert_matches!(error, lock_runtime::ReleaseError::Expired { .. });
    assert!(fleet.nodes_with("k") >= 3, "the next lock was released");
    assert_eq!(ours.stats().releases_unconfirmed, 1);
    next.release().await.expect("released");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_release_fails_if_the_lock_was_overwritten_or_no_node_answers() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;

    let lease = request(&locks).acquire().await.expect("free");
    eventually(DEADLINE, "a majority has the key", || {
        fleet.nodes_with("k") >= 3
    })
    .await;
    for server in fleet.servers() {
        let _: String = server.command(&["SET", "k", OTHER_CLIENT]);
    }
    let error = lease.release().await.expect_err("overwritten");
    assert_matches!(error, lock_runtime::ReleaseError::NotOwner { .. });
    for server in fleet.servers() {
        assert_eq!(server.get("k").as_deref(), Some(OTHER_CLIENT));
        server.flush();
    }

    let lease = request(&locks).acquire().await.expect("free");
    for proxy in fleet.proxies() {
        proxy.set(Mode::HoldAnswers);
    }
    let error = lease.release().await.expect_err("no node answers");
    assert_matches!(error, lock_runtime::ReleaseError::Unreachable { .. });
    for proxy in fleet.proxies() {
        proxy.set(Mode::Pass);
    }
    fleet.assert_no_keys("*").await;
}

/// If a server has lost its scripts, it gets the release a second time, after newer requests.
#[tokio::test]
async fn a_release_that_is_sent_again_does_not_release_a_newer_lock() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let (ours, theirs) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let is_held = AtomicBool::new(false);
    let hold = async |locks: &LockManager, fenced: bool| {
        let request = request(locks).wait(DEADLINE).fenced(fenced);
        let lease = request.acquire().await.expect("acquired");
        assert!(!is_held.swap(true, Ordering::SeqCst), "two holders");
        tokio::task::yield_now().await;
        assert!(!lease.is_lost());
        is_held.store(false, Ordering::SeqCst);
        lease.release().await.expect("released");
    };
    for round in 0..50 {
        let fenced = round % 2 == 0;
        let request = request(&ours).wait(DEADLINE).fenced(fenced);
        let lease = request.acquire().await.expect("free");
        for server in fleet.servers() {
            server.command::<()>(&["SCRIPT", "FLUSH"]);
        }
        drop(lease);
        tokio::join!(hold(&ours, fenced), hold(&theirs, fenced));
    }
    let has_lost_scripts = |server: &RedisServer| server.errors().contains("NOSCRIPT");
    assert!(
        fleet.servers().iter().all(has_lost_scripts),
        "no release was sent again"
    );
    fleet.assert_no_keys("k*").await;
}
