//! Newer servers release a lock without a script. With an older server, these tests expect the script.

use lock_runtime::{Lease, LockManager, ReleaseError};
use lock_tests::version::native_release;
use lock_tests::{Fleet, RedisServer};
use std::assert_matches;
use std::time::Duration;

const MARK: &str = "{k}:lock-waits";

async fn permitted() -> (Fleet, LockManager) {
    let fleet = Fleet::of([RedisServer::options().everything_permitted()]);
    let locks = fleet.patient_manager().await;
    (fleet, locks)
}

async fn acquire(locks: &LockManager) -> Lease {
    let request = locks.lock("k").ttl(Duration::from_mins(1));
    request.acquire().await.expect("free")
}

/// Releases the lock, and returns how often the server ran its own command for that, and how often a script.
async fn release(lease: Lease, server: &RedisServer) -> (u64, u64) {
    server.reset_command_stats();
    lease.release().await.expect("released");
    let stats = server.command_stats();
    let calls = |name| stats.get(name).copied().unwrap_or(0);
    (calls("delex") + calls("delifeq"), calls("evalsha"))
}

#[tokio::test]
async fn it_deletes_the_lock_and_the_mark_of_waiters() {
    let (fleet, locks) = permitted().await;
    let server = &fleet.servers()[0];
    let lease = acquire(&locks).await;
    let _: String = server.command(&["SET", MARK, "1", "PX", "600000"]);
    let expected = if native_release().is_some() {
        (1, 0)
    } else {
        (0, 1)
    };
    assert_eq!(release(lease, server).await, expected);
    assert!(!server.exists("k") && !server.exists(MARK));
}

#[tokio::test]
async fn the_lock_of_another_client_stays() {
    let (fleet, locks) = permitted().await;
    let lease = acquire(&locks).await;
    super::occupy(fleet.servers(), "k");
    let released = lease.release().await;
    assert_matches!(released, Err(ReleaseError::NotOwner { .. }));
    assert_eq!(fleet.values("k"), [Some(super::OTHER_CLIENT.to_owned())]);
}

#[tokio::test]
async fn the_script_deletes_the_mark_of_a_forced_release() {
    let (fleet, locks) = permitted().await;
    let server = &fleet.servers()[0];
    for has_noticed in [false, true] {
        let lease = acquire(&locks).await;
        let forced = locks.force_release("k").await.expect("a valid key");
        assert!(forced.is_complete());
        if has_noticed {
            lease.extend().await.expect_err("lost");
        }
        let native = u64::from(native_release().is_some() && !has_noticed);
        assert_eq!(release(lease, server).await, (native, 1));
        assert!(!server.exists("k"));
    }
}

#[tokio::test]
async fn hold_at_least_keeps_the_lock() {
    let (fleet, locks) = permitted().await;
    let minute = Duration::from_mins(1);
    let request = locks.lock("k").ttl(minute).hold_at_least(minute);
    let lease = request.acquire().await.expect("free");
    assert_eq!(release(lease, &fleet.servers()[0]).await, (0, 1));
    assert_eq!(fleet.nodes_with("k"), 1);
}

#[tokio::test]
async fn a_rule_without_the_command_causes_no_refusal() {
    let fleet = Fleet::start(1);
    let server = &fleet.servers()[0];
    let lease = acquire(&fleet.patient_manager().await).await;
    assert_eq!(release(lease, server).await, (0, 1));
    assert_eq!(server.command::<Vec<redis::Value>>(&["ACL", "LOG"]), []);
}

#[tokio::test]
async fn a_permission_that_is_taken_away_is_tried_once() {
    let (fleet, locks) = permitted().await;
    let server = &fleet.servers()[0];
    if let Some(command) = native_release() {
        let _: String = server.command(&["ACL", "SETUSER", "default", &format!("-{command}")]);
    }
    for is_refused in [native_release().is_some(), false] {
        assert_eq!(release(acquire(&locks).await, server).await, (0, 1));
        assert_eq!(server.errors().contains("NOPERM"), is_refused);
        assert!(!server.exists("k"));
    }
}
