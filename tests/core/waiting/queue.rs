//! The tasks of one process wait for a lock in a queue.
//!
//! They get the lock in order. More waiting tasks do not cause more requests to the nodes.

use futures_executor::block_on;
use lock_runtime::{Lease, LockError, LockManager};
use lock_tests::version::is_before_7;
use lock_tests::{DEADLINE, Fleet, Recorder, RedisServer, TestNodes, eventually, eventually_async};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout};

const TTL: Duration = Duration::from_mins(1);

/// Lets all other tasks run until they wait.
async fn settle() {
    for _ in 0..50 {
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_get_the_lock_in_order() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = JoinSet::new();
    for number in 0..100 {
        let request = locks.lock("k").ttl(TTL).wait_forever();
        let order = Arc::clone(&order);
        tasks.spawn(async move {
            let lease = request.acquire().await.expect("acquired");
            order.lock().unwrap().push(number);
            lease.release().await.expect("released");
        });
        settle().await;
    }
    first.release().await.expect("released");
    tasks.join_all().await;
    let expected: Vec<_> = (0..100).collect();
    assert_eq!(*order.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn aborted_callers_do_not_block_the_queue() {
    let site = TestNodes::embedded();
    let locks = site.manager().await;
    for round in 0..50 {
        let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
        let mut tasks = Vec::new();
        for _ in 0..20 {
            let request = locks.lock("k").ttl(TTL).wait_forever();
            tasks.push(tokio::spawn(
                async move { request.acquire().await.map(drop) },
            ));
            settle().await;
        }
        for (index, task) in tasks.iter().enumerate() {
            if index % 2 == round % 2 {
                task.abort();
            }
        }
        // In some rounds, the lock has just been handed over to the task that is aborted here.
        drop(first);
        tasks[4 + round % 2].abort();
        for task in tasks {
            match task.await {
                Ok(outcome) => outcome.expect("acquired"),
                Err(error) => assert!(error.is_cancelled(), "{error}"),
            }
        }
        site.free(&locks, &["k"]).await;
    }
    site.idle(&locks, TestNodes::callers_tasks()).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_when_its_wait_time_is_over() {
    let locks = LockManager::in_memory();
    let _held = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let mut tasks = JoinSet::new();
    for millis in [1, 3, 5, 10, 50, 99, 100, 101, 500, 1_000, 2_500, 30_000] {
        let wait = Duration::from_millis(millis);
        let request = locks.lock("k").ttl(TTL).wait(wait);
        tasks.spawn(async move {
            let started = Instant::now();
            let error = request.acquire().await.expect_err("held");
            assert!(error.is_busy(), "{error}");
            let elapsed = started.elapsed();
            assert!(
                elapsed >= wait && elapsed <= wait + Duration::from_millis(1),
                "{wait:?}: {elapsed:?}"
            );
        });
    }
    assert_eq!(tasks.join_all().await.len(), 12);
}

/// The timer runs on the manager's thread, so the caller does not need tokio.
#[test]
fn a_call_outside_tokio_fails_when_its_wait_time_is_over() {
    let fleet = Fleet::start(1);
    let locks = fleet.manager();
    let wait = Duration::from_millis(200);
    let _held = block_on(locks.lock("k").ttl(TTL).wait_forever().acquire()).expect("free");
    let started = std::time::Instant::now();
    let error = block_on(locks.lock("k").ttl(TTL).wait(wait).acquire()).expect_err("held");
    assert!(error.is_busy(), "{error}");
    assert!(started.elapsed() >= wait, "{:?}", started.elapsed());
}

#[tokio::test]
async fn a_lock_of_the_same_process_is_busy_without_a_request() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    let held = locks.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
    let _held = held.expect("free");
    // The call returned when a majority had the lock, so one request may still be on its way.
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;
    reset_stats(&fleet);
    match locks
        .lock("k")
        .ttl(Duration::from_secs(1))
        .fenced(true)
        .acquire()
        .await
    {
        Err(LockError::Busy {
            retry_after,
            never_expires: false,
            ..
        }) => {
            assert!(
                retry_after > TTL / 2 && retry_after <= TTL,
                "{retry_after:?}"
            );
        }
        other => panic!("{other:?}"),
    }
    for server in fleet.servers() {
        let stats = server.command_stats();
        // A fenced call would send a script. A new connection reads and stores the vote of its server with other commands.
        assert!(!stats.contains_key("evalsha"), "{stats:?}");
    }
}

/// The number of commands that clients have sent to all servers since [`reset_stats`]. Commands of scripts do not
/// count.
fn sent_commands(fleet: &Fleet) -> u64 {
    let sent_to = |server: &RedisServer| {
        let stats = server.command_stats();
        let count = |name: &str| stats.get(name).copied().unwrap_or(0);
        let scripts = count("evalsha") + count("eval");
        let subscriptions = count("subscribe") + count("unsubscribe");
        // With Redis 6.2, an acquire is a script, which is already counted.
        let acquires = if is_before_7() { 0 } else { count("set") };
        // Clients send a `GET` with each `PTTL`.
        scripts + subscriptions + acquires + 2 * count("pttl")
    };
    fleet.servers().iter().map(sent_to).sum()
}

fn reset_stats(fleet: &Fleet) {
    for server in fleet.servers() {
        server.reset_command_stats();
    }
}

/// Waits until an acquire and a release cause exactly ten commands.
///
/// Before that, managers also store the votes of the nodes, and no call waits for this.
async fn wait_until_quiet(fleet: &Fleet, locks: &LockManager) {
    eventually_async(DEADLINE, "no other commands are sent", || async {
        for _ in 0..3 {
            reset_stats(fleet);
            let lease = locks.lock("quiet").ttl(TTL).acquire().await;
            lease.expect("free").release().await.expect("released");
            released_everywhere(fleet, "quiet").await;
            let commands = sent_commands(fleet);
            if commands != 10 {
                return Err(commands);
            }
        }
        Ok(())
    })
    .await;
}

/// A release returns when a majority has confirmed it. This also waits for the other nodes.
async fn released_everywhere(fleet: &Fleet, key: &str) {
    eventually(DEADLINE, "all nodes have released the lock", || {
        fleet.nodes_with(key) == 0
    })
    .await;
}

/// A hundred tasks try to acquire the lock at the same moment, without waiting for it.
async fn try_a_hundred_times(locks: &LockManager, key: &str) -> Vec<Result<Lease, LockError>> {
    let start = Arc::new(tokio::sync::Barrier::new(100));
    let mut tries = JoinSet::new();
    for _ in 0..100 {
        let request = locks.lock(key).ttl(TTL);
        let start = Arc::clone(&start);
        tries.spawn(async move {
            start.wait().await;
            request.acquire().await
        });
    }
    tries.join_all().await
}

/// This happens when a cron job starts, or a sale.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_calls_for_a_free_lock_cause_few_commands_and_one_wins() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    wait_until_quiet(&fleet, &locks).await;
    for round in 0..30 {
        reset_stats(&fleet);
        let key = format!("tick:{round}");
        let mut leases = Vec::new();
        for outcome in try_a_hundred_times(&locks, &key).await {
            match outcome {
                Ok(lease) => leases.push(lease),
                Err(error) => assert!(error.is_busy(), "{error}"),
            }
        }
        assert_eq!(leases.len(), 1, "winners in round {round}");
        for lease in leases {
            lease.release().await.expect("released");
        }
        released_everywhere(&fleet, &key).await;
        let commands = sent_commands(&fleet);
        assert!(
            (10..=15).contains(&commands),
            "{commands} commands in round {round}: {:?}",
            fleet.servers()[0].command_stats()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hundred_calls_for_a_lock_of_another_process_cause_few_commands() {
    let fleet = Fleet::start(5);
    let rival = fleet.patient_manager().await;
    let locks = fleet.patient_manager().await;
    let _held = rival.lock("k").ttl(TTL).acquire().await.expect("free");
    wait_until_quiet(&fleet, &locks).await;
    reset_stats(&fleet);
    // A call that begins after the answers makes an attempt of its own.
    fleet.servers().iter().for_each(RedisServer::pause);
    let mut calls = Vec::new();
    for _ in 0..100 {
        let mut call = Box::pin(locks.lock("k").ttl(TTL).acquire());
        assert!(futures_util::poll!(&mut call).is_pending());
        calls.push(call);
    }
    fleet.servers().iter().for_each(RedisServer::resume);
    for outcome in futures_util::future::join_all(calls).await {
        assert!(outcome.is_err_and(|error| error.is_busy()));
    }
    assert_eq!(locks.stats().busy, 100);
    // An attempt takes five commands, and two more read the remaining time.
    eventually(DEADLINE, "the attempt reaches every node", || {
        sent_commands(&fleet) >= 7
    })
    .await;
    let commands = sent_commands(&fleet);
    assert!(commands <= 28, "{commands} commands");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_queue_needs_less_than_one_command_for_each_lease() {
    const ROUNDS: usize = 100;
    let mut per_hundred = Vec::new();
    for tasks in [4, 64] {
        let fleet = Fleet::start(5);
        let locks = fleet.patient_manager().await;
        let recorder = Recorder::new();
        reset_stats(&fleet);
        let mut work = JoinSet::new();
        for task in 0..tasks {
            let (locks, recorder) = (locks.clone(), recorder.clone());
            work.spawn(async move {
                for _ in 0..ROUNDS {
                    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
                    let lease = request.acquire().await.expect("acquired");
                    drop(recorder.enter("k", &format!("task {task}")));
                    lease.release().await.expect("released");
                }
            });
        }
        work.join_all().await;
        released_everywhere(&fleet, "k").await;
        assert_eq!(recorder.assert_exclusive("k"), tasks * ROUNDS);
        assert_eq!(locks.stats().acquired, (tasks * ROUNDS) as u64);
        let commands = sent_commands(&fleet);
        assert!(commands >= 10, "{commands}");
        per_hundred.push(commands * 100 / (tasks * ROUNDS) as u64);
    }
    // On a busy machine, the queue of four tasks is often empty. Then a lease takes ten commands.
    assert!(
        per_hundred[0] <= 1_050 && per_hundred[1] <= 100,
        "commands for a hundred leases: {per_hundred:?}"
    );
}

/// The functions run for longer than a lock may be handed over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_functions_run_in_order() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let recorder = Recorder::new();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let started = Arc::new(AtomicUsize::new(0));
    let mut work = JoinSet::new();
    for task in 0..5 {
        let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
        let (recorder, started) = (recorder.clone(), Arc::clone(&started));
        let mut call = Box::pin(async move {
            let run = request.run(|_| async {
                let _entry = recorder.enter("k", "task");
                assert_eq!(started.fetch_add(1, Ordering::SeqCst), task);
                tokio::time::sleep(Duration::from_millis(120)).await;
            });
            run.await.expect("acquired");
        });
        // The first poll puts this call into the queue, before the next one.
        assert!(futures_util::poll!(&mut call).is_pending());
        work.spawn(call);
    }
    drop(first);
    work.join_all().await;
    assert_eq!(recorder.assert_exclusive("k"), 5);
}

/// Some calls lock one key. Others lock both keys, in either order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_with_overlapping_keys_do_not_deadlock() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let recorder = Recorder::new();
    let mut work = JoinSet::new();
    for task in 0..12 {
        let (locks, recorder) = (locks.clone(), recorder.clone());
        work.spawn(async move {
            let keys: &[&str] = match task % 4 {
                0 => &["a"],
                1 => &["b"],
                2 => &["a", "b"],
                _ => &["b", "a"],
            };
            for _ in 0..20 {
                let request = locks.lock_all(keys.iter().copied()).ttl(TTL).wait(DEADLINE);
                let lease = request.acquire().await.expect("acquired");
                let entries: Vec<_> = keys
                    .iter()
                    .map(|key| recorder.enter(key, &format!("task {task}")))
                    .collect();
                tokio::time::sleep(Duration::from_millis(1)).await;
                drop(entries);
                lease.release().await.expect("released");
            }
        });
    }
    timeout(DEADLINE, work.join_all())
        .await
        .expect("no deadlock");
    assert_eq!(recorder.assert_exclusive("a"), 9 * 20);
    assert_eq!(recorder.assert_exclusive("b"), 9 * 20);
    fleet.assert_no_keys("*").await;
}

/// A call waits for the keys `a` and `b`, and `b` is busy. Other callers still get `a`.
#[tokio::test]
async fn a_call_that_waits_for_several_keys_does_not_block_the_free_ones() {
    let fleet = Fleet::start(3);
    let rival = fleet.patient_manager().await;
    let locks = fleet.patient_manager().await;
    let _busy = rival.lock("b").ttl(TTL).acquire().await.expect("free");
    let both = locks.lock_all(["a", "b"]).ttl(TTL).wait(DEADLINE);
    let both = tokio::spawn(both.acquire());
    for _ in 0..20 {
        let lease = locks.lock("a").ttl(TTL).wait(DEADLINE / 4).acquire().await;
        let lease = lease.expect("acquired");
        lease.release().await.expect("released");
    }
    both.abort();
}

/// Each key always has waiting callers. So a call for all keys must keep some of them while it waits for the others.
#[tokio::test(start_paused = true)]
async fn a_call_with_several_keys_gets_them_even_if_their_queues_are_never_empty() {
    for (hold, rivals) in [(50, 2), (150, 3), (2_000, 2)] {
        let hold = Duration::from_millis(hold);
        let locks = LockManager::in_memory();
        let mut work = JoinSet::new();
        for key in ["a", "b", "c"] {
            for _ in 0..rivals {
                let locks = locks.clone();
                work.spawn(async move {
                    loop {
                        let request = locks.lock(key).ttl(TTL).wait_forever();
                        let run = request.run(|_| tokio::time::sleep(hold)).await;
                        run.expect("acquired");
                    }
                });
                // The keys must not become free at the same moment.
                tokio::time::sleep(hold * 2 / 7).await;
            }
        }
        for _ in 0..20 {
            let started = Instant::now();
            let all = locks.lock_all(["a", "b", "c"]).ttl(TTL).wait_forever();
            let all = timeout(DEADLINE * 60, all.acquire()).await;
            drop(all.expect("in time").expect("acquired"));
            let elapsed = started.elapsed();
            assert!(elapsed < hold * rivals * 60, "{hold:?}: {elapsed:?}");
        }
    }
}

/// The first call in the queue is a future that is not polled any more.
#[tokio::test(start_paused = true)]
async fn a_call_behind_an_unpolled_one_fails_when_its_wait_time_is_over() {
    // With the same TTL, the lock is handed over to the unpolled call.
    for ttl in [TTL, TTL / 2] {
        let site = TestNodes::embedded();
        let locks = site.manager().await;
        let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
        let mut unpolled = Box::pin(locks.lock("k").ttl(ttl).wait_forever().acquire());
        assert!(futures_util::poll!(&mut unpolled).is_pending());
        first.release().await.expect("released");
        for wait in [0, 10, 1_000, 30_000].map(Duration::from_millis) {
            let started = Instant::now();
            let request = locks.lock("k").ttl(TTL).wait(wait);
            let outcome = timeout(TTL * 10, request.acquire()).await;
            let error = outcome.expect("in time").expect_err("busy");
            assert!(error.is_busy(), "{error}");
            let delay = started.elapsed().saturating_sub(wait);
            assert!(delay <= Duration::from_millis(3_100), "{wait:?}: {delay:?}");
        }
        let next = locks.lock("k").ttl(TTL).wait_forever();
        let next = tokio::spawn(async move { next.acquire().await.map(drop) });
        settle().await;
        drop(unpolled);
        next.await.expect("no panic").expect("acquired");
        site.free(&locks, &["k"]).await;
        site.idle(&locks, TestNodes::callers_tasks()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_with_several_keys_that_do_not_wait_return_at_once() {
    let locks = LockManager::in_memory();
    for _ in 0..200 {
        let mut tries = JoinSet::new();
        for keys in [["a", "b", "c"], ["c", "b", "a"], ["b", "a", "c"]] {
            let request = locks.lock_all(keys).ttl(TTL);
            tries.spawn(request.acquire());
        }
        let outcomes = timeout(Duration::from_secs(5), tries.join_all())
            .await
            .expect("in time");
        let won = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        assert!(won >= 1, "{outcomes:?}");
    }
}
