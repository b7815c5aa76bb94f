//! No key stays on any node, however a call ends. A key always has a TTL.

use lock_runtime::{LockError, LockManager, LockRequest};
use lock_tests::version::{acquire_command, is_before_7};
use lock_tests::{
    DEADLINE, Fleet, Mode, Proxy, RedisServer, cycle, dropped_after, eventually, eventually_async,
};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Longer than any test takes, so a key that is gone was released and did not expire.
const TTL: Duration = Duration::from_mins(1);

/// Every future in this file ends after fewer polls.
const MAX_POLLS: usize = 12;

fn request(locks: &LockManager) -> LockRequest {
    locks.lock("k").ttl(TTL)
}

#[tokio::test]
async fn after_a_release() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    for _ in 0..50 {
        let lease = request(&locks).acquire().await.expect("free");
        assert!(fleet.nodes_with("k") >= 3);
        fleet.assert_no_key_without_ttl();
        lease.release().await.expect("released");
        assert!(fleet.nodes_with("k") <= 2, "a majority still has the key");
    }
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_a_lease_is_dropped() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    drop(request(&locks).acquire().await.expect("free"));
    fleet.assert_no_keys("*").await;
}

#[test]
fn after_a_lease_is_dropped_outside_a_runtime() {
    let fleet = Fleet::start(5);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let lease = runtime.block_on(async {
        let locks = fleet.patient_manager().await;
        request(&locks).acquire().await.expect("free")
    });
    drop(runtime);
    drop(lease);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(fleet.assert_no_keys("*"));
}

#[test]
fn after_the_runtime_of_a_holder_is_dropped() {
    let fleet = Fleet::start(5);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let locks = runtime.block_on(async {
        let locks = fleet.patient_manager().await;
        let lease = request(&locks).acquire().await.expect("free");
        tokio::spawn(async move {
            std::future::pending::<()>().await;
            drop(lease);
        });
        let request = locks.lock("run").ttl(TTL);
        tokio::spawn(request.run(|_| std::future::pending::<()>()));
        eventually(DEADLINE, "both are held", || {
            fleet.nodes_with("k") >= 3 && fleet.nodes_with("run") >= 3
        })
        .await;
        locks
    });
    drop(runtime);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        fleet.assert_no_keys("*").await;
        // The manager also works after the runtime in which it was built is dropped.
        let lease = request(&locks).acquire().await.expect("free");
        lease.release().await.expect("released");
    });
}

#[tokio::test]
async fn after_a_function_returns_fails_or_panics() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;

    let value = request(&locks).run(|_| async { 7 }).await.expect("free");
    assert_eq!(value, 7);
    fleet.assert_no_keys("*").await;

    let failed = request(&locks).run(|_| async { Err::<(), _>("no") }).await;
    assert_eq!(failed.expect("free"), Err("no"));
    fleet.assert_no_keys("*").await;

    let request = request(&locks);
    let panicked = tokio::spawn(request.run(|_| async { panic!("on purpose") })).await;
    assert!(panicked.expect_err("a panic").is_panic());
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_a_function_returns_its_lease() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let kept = request(&locks)
        .run(|lease| async { lease })
        .await
        .expect("free");
    assert!(kept.is_lost(), "the lease outlived its function");
    assert_eq!(kept.remaining(), Duration::ZERO);
    fleet.assert_no_keys("*").await;
}

/// Runs the call again and again, and drops it after 0, 1, 2, … polls until it ends.
///
/// After each drop, the call runs to its end. It waits for the lock, so it fails if the dropped call still holds it.
///
/// A call does not suspend for an answer that has already arrived. So if it ends within fewer than `least` polls, that
/// step is repeated.
async fn drop_after_each_poll<T>(fleet: &Fleet, least: usize, call: impl AsyncFn() -> T) {
    let started = Instant::now();
    let mut polls = 0;
    while polls < MAX_POLLS {
        let output = dropped_after(polls, call()).await;
        fleet.assert_no_key_without_ttl();
        match output {
            Some(_) if polls >= least => return,
            Some(_) => assert!(started.elapsed() < DEADLINE, "dropped only {polls} times"),
            None => {
                call().await;
                polls += 1;
            }
        }
        fleet.assert_no_keys("k*").await;
    }
    panic!("the call did not end after {MAX_POLLS} polls");
}

#[tokio::test]
async fn after_an_acquire_is_dropped_at_any_await() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    drop_after_each_poll(&fleet, 2, async || {
        let lease = request(&locks).wait(DEADLINE).acquire().await;
        lease.expect("acquired").release().await.expect("released");
    })
    .await;
}

#[tokio::test]
async fn after_a_guarded_call_is_dropped_at_any_await() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    drop_after_each_poll(&fleet, 3, async || {
        let body = |_| tokio::task::yield_now();
        request(&locks)
            .wait(DEADLINE)
            .run(body)
            .await
            .expect("acquired");
    })
    .await;
}

#[tokio::test]
async fn after_a_call_with_several_keys_is_dropped_at_any_await() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    drop_after_each_poll(&fleet, 2, async || {
        let request = locks.lock_all(["k1", "k2", "k3"]).ttl(TTL).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquired");
        lease.release().await.expect("released");
    })
    .await;
}

/// `hold_at_least` counts only if the caller has received the lease.
#[tokio::test]
async fn after_an_acquire_with_hold_at_least_is_dropped() {
    let fleet = Fleet::start(3);
    for locks in [fleet.patient_manager().await, LockManager::in_memory()] {
        for polls in 0..3 {
            let acquire = request(&locks).hold_at_least(TTL).acquire();
            if dropped_after(polls, acquire).await.is_some() {
                break;
            }
            let next = request(&locks).wait(DEADLINE).acquire().await;
            next.expect("acquired").release().await.expect("released");
        }
    }
}

/// A lease ends with its function, even if another task still has it.
#[tokio::test]
async fn after_a_function_panics_or_is_dropped_while_another_task_has_its_lease() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let (sender, mut leases) = tokio::sync::mpsc::unbounded_channel();
    let second_sender = sender.clone();
    let panicking = request(&locks).run(|lease| async move {
        sender.send(lease).expect("the test receives it");
        panic!("on purpose")
    });
    let panicked = tokio::spawn(panicking).await;
    assert!(panicked.expect_err("a panic").is_panic());
    let lease = leases.recv().await.expect("the function sent it");
    assert!(lease.is_lost());
    fleet.assert_no_keys("*").await;

    let dropped = request(&locks).run(|lease| async move {
        second_sender.send(lease).expect("the test receives it");
        std::future::pending::<()>().await;
    });
    let lease = tokio::select! {
        _ = dropped => panic!("the function never returns"),
        lease = leases.recv() => lease.expect("the function sent it"),
    };
    assert!(lease.is_lost());
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_a_waiting_call_is_dropped() {
    let fleet = Fleet::start(5);
    let (ours, theirs) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let lease = request(&ours).acquire().await.expect("free");
    for polls in 1..4 {
        let waiting = dropped_after(polls, request(&theirs).wait_forever().acquire());
        let outcome = tokio::time::timeout(Duration::from_millis(50), waiting).await;
        assert!(!matches!(outcome, Ok(Some(_))), "there are two holders");
    }
    lease.release().await.expect("released");
    fleet.assert_no_keys("*").await;
    // No dropped call acquires the lock later.
    let acquired = theirs.stats().acquired;
    let lease = request(&ours).acquire().await.expect("free");
    lease.release().await.expect("released");
    assert_eq!(theirs.stats().acquired, acquired);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_thousand_calls_that_are_dropped_at_random() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let dropped = Arc::new(AtomicUsize::new(0));
    let mut running = tokio::task::JoinSet::new();
    for task in 0..20_u64 {
        let (locks, dropped) = (locks.clone(), Arc::clone(&dropped));
        let mut random = fastrand::Rng::with_seed(task);
        running.spawn(async move {
            for round in 0..50 {
                let request = locks.lock(format!("k:{task}:{round}")).ttl(TTL);
                let call = request.run(|_| tokio::task::yield_now());
                let timeout = Duration::from_micros(random.u64(0..2_000));
                if tokio::time::timeout(timeout, call).await.is_err() {
                    dropped.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no panic");
    }
    let dropped = dropped.load(Ordering::Relaxed);
    assert!(dropped > 100, "only {dropped} calls were dropped");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_some_answers_are_late() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    for slow in &fleet.proxies()[..2] {
        slow.set(Mode::HoldAnswers);
    }
    let lease = request(&locks).acquire().await.expect("free");
    lease.release().await.expect("released");
    for slow in fleet.proxies() {
        slow.set(Mode::Pass);
    }
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_votes_that_arrive_too_late() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    for slow in &fleet.proxies()[..3] {
        slow.set(Mode::HoldAnswers);
    }
    let error = request(&locks)
        .acquire()
        .await
        .expect_err("only two answer");
    assert!(error.is_outage(), "{error}");
    for slow in fleet.proxies() {
        slow.set(Mode::Pass);
    }
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_requests_that_arrive_too_late() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    for slow in fleet.proxies() {
        slow.set(Mode::Blackhole);
    }
    let error = request(&locks).acquire().await;
    let error = error.expect_err("no node answers");
    assert!(error.is_outage(), "{error}");
    for slow in fleet.proxies() {
        slow.set(Mode::Pass);
    }
    cycle(&locks, "k", TTL).await;
    fleet.assert_no_keys("*").await;
}

/// The node executes the request, but the connection closes before the answer. The release needs a new connection.
#[tokio::test]
async fn after_a_connection_closes_before_the_answer() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    // Only a release contains the second word.
    for (word, cuts) in [(acquire_command(), 1), ("{k}:lock-waits", 2)] {
        let proxies = &fleet.proxies()[..2];
        for proxy in proxies {
            proxy.set(Mode::CutAfter {
                word: word.to_owned(),
                times: 1,
            });
        }
        // This may take several cycles, because a node gets no request while its connection is opened again.
        let both_cut = format!("both nodes closed a connection after {word}");
        eventually_async(DEADLINE, &both_cut, || async {
            cycle(&locks, "k", TTL).await;
            let found: Vec<_> = proxies.iter().map(Proxy::cuts).collect();
            if found == [cuts; 2] {
                return Ok(());
            }
            Err(format!("{found:?} cuts"))
        })
        .await;
        fleet.assert_no_keys("*").await;
    }
}

#[tokio::test]
async fn after_a_release_that_one_node_misses() {
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.ready_manager().await;
    eventually(DEADLINE, "all nodes are connected", || {
        fleet
            .proxies()
            .iter()
            .all(|proxy| proxy.open_connections() == 1)
    })
    .await;
    let lease = request(&locks).acquire().await.expect("free");
    eventually(DEADLINE, "all nodes have the key", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    fleet.proxies()[0].set(Mode::Refuse);
    lease.release().await.expect("released");
    assert!(fleet.servers()[0].exists("k"), "the node got the release");
    fleet.proxies()[0].set(Mode::Pass);
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn after_the_servers_lose_their_scripts() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    for _ in 0..2 {
        for server in fleet.servers() {
            let _: String = server.command(&["SCRIPT", "FLUSH"]);
        }
        let lease = request(&locks).acquire().await.expect("free");
        lease.release().await.expect("released");
        fleet.assert_no_keys("*").await;
    }
    // Calls return when a majority has answered, so the last nodes may get the text of the script later.
    eventually_async(DEADLINE, "all nodes have the script", || async {
        for server in fleet.servers() {
            server.reset_command_stats();
        }
        let lease = request(&locks).acquire().await.expect("free");
        lease.release().await.expect("released");
        fleet.assert_no_keys("*").await;
        let stats = fleet.servers().iter().map(RedisServer::command_stats);
        let texts = stats.filter(|stats| stats.contains_key("eval")).count();
        if texts == 0 {
            Ok(())
        } else {
            Err(format!("{texts} nodes got the text of a script"))
        }
    })
    .await;
    let scripts = if is_before_7() { 2 } else { 1 };
    for server in fleet.servers() {
        let stats = server.command_stats();
        assert_eq!(stats.get("evalsha"), Some(&scripts), "{stats:?}");
    }
}

#[tokio::test]
async fn after_an_acquire_of_a_busy_lock() {
    let fleet = Fleet::start(5);
    let (ours, theirs) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let lease = request(&ours).acquire().await.expect("free");
    eventually(DEADLINE, "all nodes have the key", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    let before = fleet.values("k");
    for _ in 0..20 {
        let error = request(&theirs).acquire().await.expect_err("held");
        assert_matches!(error, LockError::Busy { .. });
    }
    assert_eq!(fleet.values("k"), before, "the holder's token has changed");
    lease.release().await.expect("released");
    fleet.assert_no_keys("*").await;
}

/// A process stops and releases thousands of locks, and at the same moment its connection breaks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_thousands_of_releases_on_a_broken_connection() {
    const LOCKS: usize = 6_000;
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let mut leases = Vec::new();
    for first in (0..LOCKS).step_by(500) {
        let batch = (first..first + 500).map(|key| {
            let request = locks.lock(format!("k{key}")).ttl(Duration::from_mins(10));
            request.wait(DEADLINE).acquire()
        });
        for lease in futures_util::future::join_all(batch).await {
            leases.push(lease.expect("free"));
        }
    }
    let proxy = &fleet.proxies()[0];
    // Only the open connection breaks. A new one that broke too would last longer than this test waits.
    proxy.drop_state();
    drop(leases);
    proxy.reset();
    fleet.assert_no_keys("k*").await;
}
