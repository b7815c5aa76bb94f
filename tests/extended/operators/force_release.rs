//! `force_release` takes a lock from its holder. The holder stops at its next renewal, and only then the lock is free.

use super::{builder_with, embedded_nodes};
use lock_runtime::admin::{ForceRelease, LockStatus};
use lock_runtime::{LockError, LockManager};
use lock_tests::{
    DEADLINE, Fleet, Mode, Recorder, dropped_after, eventually, eventually_async, ready,
};
use std::assert_matches;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The lock is renewed every two seconds.
const TTL: Duration = Duration::from_secs(6);

/// A guarded call whose function never returns.
struct RunningCall {
    task: JoinHandle<Result<(), LockError>>,
    was_dropped: Arc<AtomicBool>,
}

impl RunningCall {
    /// Returns when the call holds the lock.
    async fn start(locks: &LockManager, key: &'static str, ttl: Duration) -> Self {
        let was_dropped = Arc::new(AtomicBool::new(false));
        let set_on_drop = DropGuard::new(Arc::clone(&was_dropped), |flag| {
            flag.store(true, Ordering::SeqCst);
        });
        let (started, start) = oneshot::channel();
        let request = locks.lock(key).ttl(ttl).wait(DEADLINE);
        let task = tokio::spawn(request.run(|_| async move {
            let _set_on_drop = set_on_drop;
            started.send(()).expect("the test is waiting");
            std::future::pending::<()>().await;
        }));
        start.await.expect("the function starts");
        Self { task, was_dropped }
    }

    async fn wait_until_lost(self) {
        let ended = tokio::time::timeout(DEADLINE, self.task).await;
        let result = ended
            .expect("the call ends in time")
            .expect("the task does not panic");
        let error = result.expect_err("the lock is lost");
        assert_matches!(error, LockError::Lost { .. });
        assert!(self.was_dropped.load(Ordering::SeqCst));
    }
}

async fn force_release(locks: &LockManager, key: &str) -> ForceRelease {
    let forced = locks.force_release(key).await;
    forced.unwrap_or_else(|error| panic!("{key}: {error}"))
}

/// The next caller does not have to wait for the end of the TTL.
#[tokio::test]
async fn a_live_holder_loses_the_lock_at_its_next_renewal() {
    for nodes in [1, 3, 5] {
        let fleet = Fleet::start(nodes);
        let (holder, operator) = (fleet.manager(), fleet.manager());
        ready(&operator).await;
        let call = RunningCall::start(&holder, "k", TTL).await;
        let forced = force_release(&operator, "k").await;
        let forced_at = Instant::now();
        assert!(forced.is_complete() && !forced.was_free(), "{forced}");
        let free_in = forced.free_in().expect("the release is complete");
        assert!(free_in > TTL / 2 && free_in <= TTL, "{free_in:?}");

        let error = operator.lock("k").ttl(TTL).acquire().await;
        assert!(error.expect_err("the lock is not free yet").is_busy());
        assert!(
            !call.was_dropped.load(Ordering::SeqCst),
            "the function stopped before a renewal was due"
        );
        let waiting = operator.lock("k").ttl(TTL).wait(DEADLINE).acquire();
        let waiting = tokio::spawn(waiting);

        call.wait_until_lost().await;
        let lease = waiting
            .await
            .expect("the task does not panic")
            .expect("the lock is free");
        let waited = forced_at.elapsed();
        assert!(waited < free_in, "the waiter got the lock after {waited:?}");
        lease.release().await.expect("the lock is released");
        fleet.assert_no_keys("*").await;
    }
}

/// A dead holder cannot confirm that it has stopped. So the lock is free after the rest of its TTL, not earlier or
/// later.
#[tokio::test]
async fn the_lock_of_a_dead_holder_is_free_when_its_ttl_is_over() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    ready(&locks).await;
    let written = Instant::now();
    for server in fleet.servers() {
        server.command::<()>(&["SET", "k", "dead holder", "PX", "1500"]);
    }
    let forced = force_release(&locks, "k").await;
    assert!(forced.nodes.iter().all(|node| {
        node.taken_from
            .as_ref()
            .is_some_and(|owner| owner.as_bytes() == b"dead holder")
    }));
    // A second call changes nothing.
    let again = force_release(&locks, "k").await;
    assert!(again.nodes.iter().all(|node| {
        node.taken_from
            .as_ref()
            .is_some_and(|owner| owner.as_bytes() == b"dead holder" && owner.was_forced())
    }));
    assert!(again.free_in() <= forced.free_in());
    let lease = locks.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
    let waited = written.elapsed();
    assert!(waited >= Duration::from_millis(1400), "{waited:?}");
    lease
        .expect("the TTL is over")
        .release()
        .await
        .expect("the lock is released");
    fleet.assert_no_keys("*").await;
}

/// Another program may have written the key without a TTL.
#[tokio::test]
async fn a_key_without_ttl_expires_after_max_ttl() {
    let fleet = Fleet::start(1);
    let max_ttl = Duration::from_secs(2);
    let locks = fleet.builder().max_ttl(max_ttl).build().unwrap();
    ready(&locks).await;
    fleet.servers()[0].command::<()>(&["SET", "k", "x"]);
    let forced = force_release(&locks, "k").await;
    assert_eq!(forced.free_in(), Some(max_ttl));
    fleet.assert_no_key_without_ttl();
    fleet.assert_no_keys("k").await;
}

#[tokio::test]
async fn keys_that_are_not_locks_do_not_change() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    ready(&locks).await;
    let forced = force_release(&locks, "k").await;
    assert!(forced.is_complete() && forced.was_free());
    assert_eq!(forced.free_in(), Some(Duration::ZERO));
    fleet.assert_no_keys("*").await;

    for server in fleet.servers() {
        server.command::<()>(&["RPUSH", "list", "x"]);
    }
    let forced = force_release(&locks, "list").await;
    assert!(!forced.is_complete(), "{forced}");
    assert!(
        forced.nodes[0]
            .error
            .as_ref()
            .is_some_and(|error| error.contains("WRONGTYPE"))
    );
    assert_eq!(fleet.servers()[0].command::<usize>(&["LLEN", "list"]), 1);

    for key in ["", " ", "lock-runtime:votes", "{k}:fence"] {
        let error = locks
            .force_release(key)
            .await
            .expect_err("the key is not a lock");
        assert_matches!(error, LockError::InvalidKey { .. }, "{key:?}: {error}");
        let error = locks.inspect(key).await.expect_err("the key is not a lock");
        assert_matches!(error, LockError::InvalidKey { .. }, "{key:?}: {error}");
    }
    assert!(fleet.servers()[0].exists("lock-runtime:votes"));
}

/// The holder can still release the lock until its next renewal.
#[tokio::test]
async fn a_release_by_the_holder_frees_the_lock_at_once() {
    let fleet = Fleet::start(3);
    let (holder, operator) = (fleet.manager(), fleet.manager());
    ready(&operator).await;
    let held = holder.lock("k").ttl(TTL).wait(DEADLINE).hold_at_least(TTL);
    let lease = held.acquire().await.expect("the lock is free");
    assert!(force_release(&operator, "k").await.is_complete());
    let waiting = tokio::spawn(operator.lock("k").ttl(TTL).wait(DEADLINE).acquire());
    eventually(DEADLINE, "the waiter is registered", || {
        fleet.nodes_with_waiters() > 0
    })
    .await;
    lease.release().await.expect("the holder may still release");
    let lease = waiting
        .await
        .expect("the task does not panic")
        .expect("the lock is free");
    lease.release().await.expect("the lock is released");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn the_next_holder_gets_a_larger_fencing_token() {
    let fleet = Fleet::start(3);
    let (holder, operator) = (fleet.manager(), fleet.manager());
    ready(&operator).await;
    let fenced = |locks: &LockManager| {
        locks
            .lock("k")
            .ttl(TTL)
            .fenced(true)
            .wait(DEADLINE)
            .acquire()
    };
    let before = fenced(&holder).await.expect("the lock is free");
    assert!(force_release(&operator, "k").await.is_complete());
    let lost = tokio::time::timeout(DEADLINE, before.lost()).await;
    lost.expect("the holder loses the lock in time");
    let fence = before.fence().expect("it is fenced");
    drop(before);
    let after = fenced(&operator).await.expect("the lock is free");
    assert!(after.fence().expect("it is fenced") > fence);
    after.release().await.expect("the lock is released");
}

#[tokio::test]
async fn force_release_needs_a_majority() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let (holder, operator) = (fleet.manager(), fleet.manager());
    ready(&operator).await;
    fleet.servers()[0].kill();
    let call = RunningCall::start(&holder, "k", TTL).await;
    let forced = force_release(&operator, "k").await;
    assert!(forced.is_complete(), "{forced}");
    assert!(forced.nodes[0].error.is_some());
    call.wait_until_lost().await;
    fleet.assert_no_keys("*").await;

    fleet.servers()[1].kill();
    eventually_async(DEADLINE, "only one node answers", || async {
        let forced = force_release(&operator, "k").await;
        let answers = forced.nodes.iter().filter(|node| node.error.is_none());
        if answers.count() == 1 && !forced.is_complete() && forced.free_in().is_none() {
            Ok(())
        } else {
            Err(forced)
        }
    })
    .await;
}

/// The first node may have the lock for either owner. A release of the other one would give it a majority again.
#[tokio::test]
async fn the_mark_of_another_client_does_not_count() {
    let fleet = Fleet::start(3);
    let operator = fleet.patient_manager().await;
    let servers = fleet.servers();
    servers[0].kill();
    servers[1].command::<()>(&["SET", "k", "holder", "EX", "600"]);
    servers[2].command::<()>(&["SET", "k", "attempt", "EX", "600"]);
    let forced = force_release(&operator, "k").await;
    assert!(!forced.is_complete(), "{forced}");
    assert!(forced.to_string().contains("another client"), "{forced}");

    servers[2].command::<()>(&["DEL", "k"]);
    let forced = force_release(&operator, "k").await;
    assert!(forced.is_complete(), "{forced}");
}

#[tokio::test]
async fn a_lock_that_all_nodes_have_lost_is_found_after_its_renewal() {
    let fleet = Fleet::start(3);
    let (holder, operator) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let request = holder.lock("k").ttl(Duration::from_mins(1)).extend(false);
    let lease = request.acquire().await.expect("the lock is free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;
    for server in fleet.servers() {
        server.command::<()>(&["DEL", "k"]);
    }
    let forced = force_release(&operator, "k").await;
    assert!(forced.was_free(), "{forced}");

    lease.extend().await.expect("the renewal restores the key");
    let forced = force_release(&operator, "k").await;
    assert!(forced.is_complete() && !forced.was_free(), "{forced}");
    lease.extend().await.expect_err("the lock was taken");
}

/// The operator cannot reach the first node, and the second one has lost the key.
/// If a renewal could write that key again, the holder would keep a majority.
#[tokio::test]
async fn a_renewal_does_not_restore_a_missing_key() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let direct = fleet.manager();
    let call = RunningCall::start(&direct, "k", TTL).await;
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;

    let fleet = fleet.behind_proxies();
    fleet.proxies()[0].set(Mode::Refuse);
    let operator = fleet.manager();
    ready(&operator).await;
    fleet.servers()[1].command::<()>(&["DEL", "k"]);
    let forced = force_release(&operator, "k").await;
    assert!(forced.is_complete(), "{forced}");
    assert!(forced.nodes[1].taken_from.is_none());
    assert!(forced.nodes[1].free_in > Some(TTL / 2), "{forced}");
    call.wait_until_lost().await;
    fleet.assert_no_keys("*").await;
}

/// The operator cannot reach the first node, and the second one has missed some renewals.
/// Its key must not expire before the lease, because a renewal could then write it again.
#[tokio::test]
async fn a_renewal_does_not_restore_a_key_that_expires_early() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let direct = fleet.manager();
    let request = direct.lock("k").ttl(TTL).extend(false);
    let lease = request.acquire().await.expect("the lock is free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;

    let fleet = fleet.behind_proxies();
    fleet.proxies()[0].set(Mode::Refuse);
    let operator = fleet.manager();
    ready(&operator).await;
    let stale = &fleet.servers()[1];
    // The key has to exist until the operator releases the lock.
    stale.command::<()>(&["PEXPIRE", "k", "1000"]);
    let forced = force_release(&operator, "k").await;
    assert!(forced.is_complete(), "{forced}");
    assert!(forced.nodes[1].free_in > Some(TTL / 2), "{forced}");
    let remaining = stale.pttl("k");
    assert!(remaining > 2000, "{remaining} ms");
    let renewed = lease.extend().await;
    renewed.expect_err("two of three nodes reject the renewal");
    assert!(lease.is_lost());
    lease.release().await.expect("the release deletes the keys");
    fleet.assert_no_keys("*").await;
}

/// The holder either keeps the lock or loses it. No key stays behind.
#[tokio::test]
async fn force_release_can_be_cancelled_at_any_await() {
    let fleet = Fleet::start(3);
    let (holder, operator) = (fleet.manager(), fleet.manager());
    ready(&operator).await;
    let ttl = Duration::from_millis(1500);
    let mut polls = 0;
    loop {
        let call = RunningCall::start(&holder, "k", ttl).await;
        let done = dropped_after(polls, operator.force_release("k")).await;
        if done.is_none() {
            // The servers may have received the request or not, so the call may hold its lock or not.
            call.task.abort();
        } else {
            call.wait_until_lost().await;
        }
        fleet.assert_no_keys("*").await;
        if done.is_some() {
            break;
        }
        polls += 1;
    }
    assert!(polls > 0, "force_release returned at the first poll");
}

fn embedded_managers(count: usize) -> Vec<LockManager> {
    let nodes = embedded_nodes(5);
    let manager = || builder_with(nodes.clone()).build().unwrap();
    std::iter::repeat_with(manager).take(count).collect()
}

/// Time is paused, so this test compares exact times. The next renewal is due after a third of the TTL.
#[tokio::test(start_paused = true)]
async fn on_embedded_nodes_the_holder_also_loses_the_lock_at_its_next_renewal() {
    let managers = embedded_managers(2);
    let (holder, operator) = (&managers[0], &managers[1]);
    let started = tokio::time::Instant::now();
    let call = RunningCall::start(holder, "k", TTL).await;
    tokio::time::sleep(TTL / 6).await;
    let forced = force_release(operator, "k").await;
    assert_eq!(forced.free_in(), Some(TTL * 5 / 6));
    let status = operator
        .inspect("k")
        .await
        .expect("the key is valid")
        .status();
    assert_matches!(status, LockStatus::Forced { .. });
    call.wait_until_lost().await;
    assert_eq!(started.elapsed(), TTL / 3);
    let status = operator
        .inspect("k")
        .await
        .expect("the key is valid")
        .status();
    assert_eq!(status, LockStatus::Free);
}

/// Time is paused, so a busy machine cannot cause an overlap.
#[tokio::test(start_paused = true)]
async fn on_embedded_nodes_two_functions_never_overlap() {
    let managers = embedded_managers(4);
    let lost = compete_while_forced(managers, 3, 200, Duration::from_millis(500)).await;
    assert!(lost > 100, "{lost}");
}

/// Several tasks compete for a lock that is released by force again and again. Returns how many calls lost the lock.
async fn compete_while_forced(
    managers: Vec<LockManager>,
    tasks: usize,
    rounds: u32,
    ttl: Duration,
) -> u32 {
    let record = Recorder::new();
    let lost = Arc::new(AtomicU32::new(0));
    let mut random = fastrand::Rng::with_seed(7);
    let mut running = tokio::task::JoinSet::new();
    let operator = managers[0].clone();
    for (task, locks) in managers
        .iter()
        .cycle()
        .take(managers.len() * tasks)
        .enumerate()
    {
        let (record, lost, locks) = (record.clone(), Arc::clone(&lost), locks.clone());
        let mut random = random.fork();
        running.spawn(async move {
            for _ in 0..rounds / 4 {
                let record = record.clone();
                let duration = Duration::from_millis(random.u64(0..500));
                let request = locks
                    .lock("k")
                    .ttl(ttl)
                    .fenced(random.bool())
                    .wait_forever();
                let outcome = request.run(|_| async move {
                    let inside = record.enter("k", &task.to_string());
                    tokio::time::sleep(duration).await;
                    inside.step("finished");
                });
                match outcome.await {
                    Ok(()) => {}
                    Err(LockError::Lost { .. }) => {
                        lost.fetch_add(1, Ordering::SeqCst);
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    while !running.is_empty() {
        let pause = Duration::from_millis(random.u64(0..300));
        if let Ok(Some(ended)) = tokio::time::timeout(pause, running.join_next()).await {
            ended.expect("no task panics");
            continue;
        }
        let forced = operator.force_release("k").await.expect("the key is valid");
        assert!(forced.is_complete(), "{forced}");
    }
    record.assert_exclusive("k");
    assert_eq!(
        record.late_steps("k"),
        [] as [lock_tests::recorder::Event; 0]
    );
    lost.load(Ordering::SeqCst)
}

mod heavy {
    use super::*;

    /// The lock becomes free after the function of the holder was dropped. So a busy machine cannot cause an overlap.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_functions_never_overlap() {
        let fleet = Fleet::start(5);
        let managers: Vec<_> = (0..3).map(|_| fleet.manager()).collect();
        for manager in &managers {
            ready(manager).await;
        }
        let lost = compete_while_forced(managers, 2, 24, Duration::from_millis(900)).await;
        assert!(lost > 0);
        fleet.assert_no_keys("k").await;
    }
}
