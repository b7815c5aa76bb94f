//! A lock is renewed while its function runs. If that is not possible in time, the lock is lost for good.

use futures_util::FutureExt;
use lock_runtime::{LockError, LockManager, OnLost, distributed_lock};
use lock_tests::version::is_before_7;
use lock_tests::{DEADLINE, Fleet, Mode, Proxy, eventually, eventually_async, ready};
use std::assert_matches;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Runtime};

const TTL: Duration = Duration::from_secs(2);

/// Without renewals, a lock with [`TTL`] expires several times in this time.
const LONG: Duration = Duration::from_secs(8);

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test(start_paused = true)]
async fn a_function_may_run_much_longer_than_its_ttl() {
    let locks = LockManager::in_memory();
    let rival = locks.clone();
    let request = locks.lock("k").ttl(TTL);
    let is_busy = request.run(|lease| async move {
        for _ in 0..600 {
            tokio::time::sleep(TTL / 10).await;
            assert!(lease.remaining() > TTL / 2, "{:?}", lease.remaining());
        }
        let acquired = tokio::spawn(rival.lock("k").ttl(TTL).acquire()).await;
        let error = acquired.expect("the request panicked");
        error.expect_err("the lock is free").is_busy()
    });
    assert!(is_busy.await.expect("the lock was lost"));
    assert_eq!(locks.stats().lost, 0);
}

#[tokio::test]
async fn a_lock_on_servers_is_renewed_while_the_function_waits() {
    let fleet = Fleet::start(5);
    let (locks, rival) = (fleet.manager(), fleet.manager());
    ready(&rival).await;
    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
    let returned = request.run(|_| async move {
        let started = Instant::now();
        while started.elapsed() < LONG {
            let acquired = rival.lock("k").ttl(TTL).acquire().await;
            assert!(
                acquired.is_err(),
                "another client got the lock after {:?}",
                started.elapsed()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    returned.await.expect("the lock was lost");
    fleet.assert_no_keys("k").await;
}

/// Renewals run on a thread of their own. So they work even if the function blocks the only thread of the runtime.
#[tokio::test(flavor = "current_thread")]
async fn a_lock_is_renewed_while_the_function_blocks_its_thread() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
    let returned = request.run(|lease| async move {
        std::thread::sleep(TTL * 5 / 2);
        assert!(!lease.is_lost());
        // The lock is checked each time the function is polled.
        tokio::task::yield_now().await;
    });
    returned.await.expect("the lock was lost");
    fleet.assert_no_keys("k").await;
}

/// The first renewal is due after a third of the TTL.
#[tokio::test]
async fn a_short_function_causes_no_renewal() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.manager();
    eventually_async(DEADLINE, "all three nodes are connected", || async {
        let request = locks.lock("k").ttl(LONG).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquire failed");
        let nodes = fleet.nodes_with("k");
        lease.release().await.expect("release failed");
        nodes == 3
    })
    .await;
    fleet.assert_no_keys("k").await;
    for server in fleet.servers() {
        server.reset_command_stats();
    }
    for round in 0..20 {
        let request = locks.lock(format!("k{round}")).ttl(Duration::from_secs(30));
        let returned = request.run(|_| tokio::task::yield_now()).await;
        returned.expect("acquire failed");
    }
    fleet.assert_no_keys("k*").await;
    for server in fleet.servers() {
        let stats = server.command_stats();
        let at_most = |command, limit| stats.get(command).is_some_and(|&calls| calls <= limit);
        // A new connection may send one more SET, which records that its server votes.
        assert!(at_most("set", 21), "{stats:?}");
        let scripts = if is_before_7() { 2 * 20 } else { 20 };
        assert!(at_most("evalsha", scripts), "{stats:?}");
        assert_eq!(stats.get("pexpire"), None, "{stats:?}");
    }
}

fn set_all(proxies: &[Proxy], mode: &Mode) {
    for proxy in proxies {
        proxy.set(mode.clone());
    }
}

#[tokio::test]
async fn a_failed_renewal_is_retried() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    let ttl = Duration::from_secs(12);
    let request = locks.lock("k").ttl(ttl).wait(DEADLINE);
    let majority = &fleet.proxies()[..3];
    let returned = request.run(|lease| async move {
        set_all(majority, &Mode::Blackhole);
        eventually(DEADLINE, "the first renewal has failed", || {
            lease.remaining() < ttl / 2
        })
        .await;
        set_all(majority, &Mode::Pass);
        eventually(DEADLINE, "a later renewal has succeeded", || {
            lease.remaining() > ttl * 2 / 3
        })
        .await;
    });
    returned.await.expect("the lock was lost");
    assert_eq!(locks.stats().lost, 0);
    fleet.assert_no_keys("k").await;
}

#[tokio::test]
async fn the_function_stops_if_a_majority_is_unreachable_for_too_long() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    let steps = &AtomicU32::new(0);
    let majority = &fleet.proxies()[..3];
    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
    let returned = request.run(|lease| async move {
        set_all(majority, &Mode::Blackhole);
        loop {
            // A lease can expire during a poll. But if it expires during the sleep, no poll may follow.
            let (remaining, pause) = (lease.remaining(), Duration::from_millis(10));
            tokio::time::sleep(pause).await;
            assert!(remaining >= pause, "the function runs without its lock");
            steps.fetch_add(1, Ordering::SeqCst);
        }
    });
    let error = returned.await.map(|never: ()| never);
    let error = error.expect_err("the function returned");
    assert_matches!(error, LockError::Lost { .. });
    assert!(steps.load(Ordering::SeqCst) > 0);
    assert_eq!(locks.stats().lost, 1);
    set_all(majority, &Mode::Pass);
    fleet.assert_no_keys("k").await;
}

#[tokio::test]
async fn a_lock_that_another_client_took_is_lost_at_the_next_renewal() {
    const OTHER_CLIENT: &str = "another client";
    let fleet = Fleet::start(5);
    let locks = fleet.manager();
    let request = locks.lock("k").ttl(Duration::from_secs(6)).wait(DEADLINE);
    let lease = request.acquire().await.expect("acquire failed");
    for server in fleet.servers() {
        let _: String = server.command(&["SET", "k", OTHER_CLIENT, "PX", "60000"]);
    }
    let remaining = lease.remaining();
    let taken = Instant::now();
    tokio::time::timeout(DEADLINE, lease.lost())
        .await
        .expect("the loss was not noticed");
    assert!(
        taken.elapsed() < remaining,
        "the lease expired before the loss was noticed"
    );
    assert!(lease.is_lost());
    lease.release().await.expect_err("released a lost lock");
    for server in fleet.servers() {
        assert_eq!(server.get("k").as_deref(), Some(OTHER_CLIENT));
    }
}

#[tokio::test]
async fn a_renewal_restores_deleted_keys_but_never_an_expired_lease() {
    let fleet = Fleet::start(5);
    let locks = fleet.manager();
    let request = locks.lock("k").ttl(LONG).wait(DEADLINE);
    let lease = request.acquire().await.expect("acquire failed");
    for server in &fleet.servers()[..2] {
        let _: u64 = server.command(&["DEL", "k"]);
    }
    lease.extend().await.expect("extend failed");
    eventually(DEADLINE, "every node has the lock again", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    lease.release().await.expect("release failed");

    let request = locks.lock("k").ttl(TTL / 2).extend(false).wait(DEADLINE);
    let lease = request.acquire().await.expect("acquire failed");
    eventually(DEADLINE, "the lease has expired", || lease.is_lost()).await;
    let error = lease
        .extend()
        .await
        .expect_err("an expired lease came back");
    assert_matches!(error, LockError::Lost { .. });
    fleet.assert_no_keys("k").await;
    assert!(lease.is_lost());
}

#[tokio::test(start_paused = true)]
async fn max_hold_stops_the_function_and_releases_the_lock() {
    let locks = LockManager::in_memory();
    let started = tokio::time::Instant::now();
    let request = locks.lock("k").ttl(TTL).max_hold(TTL * 5);
    let returned = request.run(|_| std::future::pending::<()>()).await;
    let error = returned.expect_err("the function returned");
    assert!(error.to_string().contains("max_hold"), "{error}");
    let held = started.elapsed();
    assert!(
        held >= TTL * 5 && held < TTL * 5 + Duration::from_millis(5),
        "{held:?}"
    );
    let next = locks.lock("k").ttl(TTL).acquire().await;
    drop(next.expect("the lock was not released"));
}

#[tokio::test]
async fn a_max_hold_below_the_ttl_is_rejected() {
    let locks = LockManager::in_memory();
    let rejected = locks.lock("k").ttl(TTL).max_hold(TTL / 2).acquire().await;
    assert_matches!(rejected, Err(LockError::InvalidTtl { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_function_with_on_lost_continue_finishes_without_its_lock() {
    let locks = LockManager::in_memory();
    let request = locks
        .lock("k")
        .ttl(TTL)
        .extend(false)
        .on_lost(OnLost::Continue);
    let returned = request.run(|lease| async move {
        assert!(!lease.is_lost());
        lease.lost().await;
        assert!(lease.is_lost());
        tokio::time::sleep(TTL).await;
        "finished"
    });
    let returned = returned.await.expect("the function was stopped");
    assert_eq!(returned, "finished");
    assert_eq!(locks.stats().lost, 1);
}

#[distributed_lock(key = "k", ttl = "1s", extend = false, on_lost = continue, lease = lease, manager = locks)]
async fn continues(locks: &LockManager) -> Result<bool, LockError> {
    lease.lost().await;
    Ok(lease.is_lost())
}

#[distributed_lock(key = "k", ttl = "1s", max_hold = "3s", manager = locks)]
async fn exceeds_max_hold(locks: &LockManager, almost: &AtomicBool) -> Result<(), LockError> {
    tokio::time::sleep(Duration::from_millis(2_900)).await;
    almost.store(true, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_millis(200)).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_attribute_accepts_on_lost_and_max_hold() {
    let locks = LockManager::in_memory();
    let lost = continues(&locks).await.expect("the function was stopped");
    assert!(lost);
    let almost = AtomicBool::new(false);
    let error = exceeds_max_hold(&locks, &almost).await;
    let error = error.expect_err("the function returned");
    assert_matches!(error, LockError::Lost { .. });
    assert!(
        almost.load(Ordering::SeqCst),
        "the function was stopped before max_hold"
    );
}

/// Renewals of embedded nodes run on the runtime of the caller. Without it, the lease is lost at once, not only when it
/// expires.
#[test]
fn a_lease_is_lost_when_its_runtime_ends() {
    let locks = LockManager::in_memory();
    let request = || locks.lock("k").ttl(MINUTE);
    let first = Runtime::new().unwrap();
    let lease = first.block_on(request().acquire());
    let lease = lease.expect("acquire failed");
    assert!(!lease.is_lost());
    drop(first);
    let second = Runtime::new().unwrap();
    second.block_on(async {
        eventually(DEADLINE, "the lease is lost", || lease.is_lost()).await;
        drop(lease);
        let lease = request().acquire().await;
        let lease = lease.expect("the manager does not work on another runtime");
        lease.release().await.expect("release failed");
    });
}

/// The task must not stay until the next renewal would be due.
#[tokio::test]
async fn the_renewal_task_ends_with_its_manager() {
    let tasks = || Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    let locks = LockManager::in_memory();
    let lease = locks.lock("k").ttl(MINUTE).acquire().await;
    let lease = lease.expect("acquire failed");
    drop(locks);
    lease.extend().await.expect("extend failed");
    assert!(tasks() > before, "the renewal task ended before its lease");
    lease.release().await.expect("release failed");
    let locks = LockManager::in_memory();
    let lease = locks.lock("k").ttl(MINUTE).acquire().await;
    let lease = lease.expect("acquire failed");
    lease.release().await.expect("release failed");
    drop(locks);
    eventually(DEADLINE, "no task is left", || tasks() == before).await;
}

#[test]
fn acquiring_while_the_runtime_ends_fails_and_does_not_block() {
    let locks = LockManager::in_memory();
    let runtime = Runtime::new().unwrap();
    let (started, has_started) = mpsc::channel();
    let (send_acquired, acquired) = mpsc::channel();
    runtime.spawn(async move {
        let _on_drop = DropGuard::new((), |()| {
            let result = locks.lock("k").ttl(MINUTE).acquire().now_or_never();
            let _ = send_acquired.send(result.is_some_and(|result| result.is_ok()));
        });
        let _ = started.send(());
        std::future::pending::<()>().await;
    });
    has_started
        .recv_timeout(DEADLINE)
        .expect("the task did not start");
    drop(runtime);
    let acquired = acquired.recv_timeout(DEADLINE);
    assert!(
        !acquired.expect("acquire blocks"),
        "acquired a lock that nothing can renew"
    );
}

mod heavy {
    use super::*;
    use lock_tests::effort;

    const RACES: usize = 1_000;

    /// The function ends while a renewal is on its way. If the renewal arrives after the release, it must not write the
    /// key again.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_late_renewal_does_not_restore_a_released_lock() {
        let fleet = Fleet::start(5);
        let locks = fleet.manager();
        ready(&locks).await;
        let ttls = |key: &str| -> Vec<i64> {
            let servers = fleet.servers().iter();
            servers.map(|server| server.pttl(key)).collect()
        };
        let (mut in_time, mut too_late) = (0, 0);
        // The longest function, in polls. It adapts until about half of the renewals are in time.
        let mut max_polls = 64_u32;
        let races = RACES * effort();
        for race in 0..races {
            let key = format!("race:{race}");
            // No key expires during the test.
            let request = locks.lock(key.as_str()).ttl(MINUTE).wait(DEADLINE);
            let returned = request.run(|lease| async move {
                let renewal = tokio::spawn(async move { lease.extend().await });
                for _ in 0..fastrand::u32(..max_polls) {
                    tokio::task::yield_now().await;
                }
                // In a tuple, because Clippy rejects an async block that returns a future.
                (renewal,)
            });
            let (renewal,) = returned.await.expect("the lock was lost");
            let after_release = ttls(&key);
            match renewal.await.expect("the renewal panicked") {
                Ok(()) => {
                    in_time += 1;
                    max_polls = (max_polls / 2).max(1);
                }
                Err(LockError::Lost { .. }) => {
                    too_late += 1;
                    max_polls = (max_polls * 2).min(1 << 16);
                }
                Err(error) => panic!("{key}: {error}"),
            }
            let after_renewal = ttls(&key);
            let mut pairs = after_release.iter().zip(&after_renewal);
            assert!(
                pairs.all(|(before, after)| after <= before),
                "{key}: the renewal changed the TTLs from {after_release:?} to {after_renewal:?}"
            );
            if race % RACES == RACES - 1 {
                fleet.assert_no_keys("race:*").await;
            }
        }
        assert!(
            in_time > races / 20 && too_late > races / 20,
            "{in_time} renewals were in time and {too_late} too late, so there were too few races"
        );
        fleet.assert_no_keys("*").await;
    }
}

/// The key whose renewal fails still expires at its old deadline, so the lease must too.
#[tokio::test]
async fn a_lease_on_several_keys_is_not_extended_unless_every_key_is_renewed() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let lease = locks.lock_all(["a", "b"]).ttl(MINUTE).acquire().await;
    let lease = lease.expect("free");
    // The server returns an error for a list, which does not show who holds the lock.
    let to_list = "redis.call('DEL', 'b') redis.call('LPUSH', 'b', 'x')";
    fleet.servers()[0].command::<()>(&["EVAL", to_list, "0"]);
    eventually(DEADLINE, "a renewal would add time", || {
        lease.remaining() + Duration::from_secs(3) < MINUTE
    })
    .await;
    let before = lease.remaining();
    let error = lease.extend().await.expect_err("one key is not renewed");
    assert!(error.is_outage(), "{error}");
    assert!(lease.remaining() <= before, "{:?}", lease.remaining());
}
