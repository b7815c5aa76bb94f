//! Handover: a released lock goes to the next task of the same process, without a request to the nodes.
//!
//! The next task must get a lease that is as good as a new one. Other processes must also get the lock.

use futures_util::poll;
use lock_runtime::{Lease, LockError, LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, Recorder, TestNodes, eventually};
use std::assert_matches;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet, yield_now};
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(20);

type Acquired = Result<Lease, LockError>;

/// Starts to acquire a lock, and returns when the call is in the queue.
async fn enqueue(request: LockRequest) -> JoinHandle<Acquired> {
    let task = tokio::spawn(request.wait_forever().acquire());
    for _ in 0..50 {
        yield_now().await;
    }
    task
}

async fn acquired(task: JoinHandle<Acquired>) -> Lease {
    task.await.expect("no panic").expect("acquired")
}

/// Starts tasks that use the lock again and again until `stop` is set.
fn use_lock_until(stop: &Arc<AtomicBool>, locks: &LockManager, tasks: usize) -> JoinSet<()> {
    let mut running = JoinSet::new();
    for _ in 0..tasks {
        let (locks, stop) = (locks.clone(), Arc::clone(stop));
        running.spawn(async move {
            while !stop.load(Ordering::SeqCst) {
                let request = locks.lock("k").ttl(TTL).wait_forever();
                request.run(|_| yield_now()).await.expect("acquired");
            }
        });
    }
    running
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_handed_over_has_its_full_ttl() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let next = enqueue(locks.lock("k").ttl(TTL)).await;
    sleep(Duration::from_millis(40)).await;
    first.release().await.expect("released");
    let next = acquired(next).await;
    assert_eq!(locks.stats().handed_over, 1);
    assert_eq!(locks.stats().acquired, 2);
    assert!(next.remaining() >= TTL * 9 / 10, "{:?}", next.remaining());
    // The lease is also renewed.
    sleep(TTL * 3).await;
    assert!(!next.is_lost());
    next.release().await.expect("released");
}

#[tokio::test(start_paused = true)]
async fn no_handover_to_a_caller_with_another_ttl() {
    for ttl in [TTL / 2, TTL * 2] {
        let locks = LockManager::in_memory();
        let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
        let next = enqueue(locks.lock("k").ttl(ttl).extend(false)).await;
        first.release().await.expect("released");
        let next = acquired(next).await;
        assert_eq!(locks.stats().handed_over, 0);
        assert!(next.remaining() <= ttl && next.remaining() > ttl * 9 / 10);
    }
}

#[tokio::test(start_paused = true)]
async fn no_handover_if_one_of_the_callers_has_several_keys() {
    for (first_keys, next_keys) in [
        (&["a", "b"][..], &["a"][..]),
        (&["a"], &["a", "b"]),
        (&["a", "b"], &["a", "b"]),
    ] {
        let locks = LockManager::in_memory();
        let request = |keys: &[&str]| locks.lock_all(keys.iter().copied()).ttl(TTL);
        let first = request(first_keys).acquire().await.expect("free");
        let next = enqueue(request(next_keys)).await;
        first.release().await.expect("released");
        acquired(next).await.release().await.expect("released");
        let stats = locks.stats();
        assert_eq!(stats.handed_over, 0, "{first_keys:?} {next_keys:?}");
        assert_eq!(stats.acquired, 2, "{first_keys:?} {next_keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_handover_if_too_much_of_the_ttl_has_passed() {
    let locks = LockManager::in_memory();
    let ttl = Duration::from_millis(400);
    for (age, handed_over) in [(15, 1), (25, 0)] {
        let before = locks.stats().handed_over;
        let request = || locks.lock("k").ttl(ttl).extend(false);
        let first = request().acquire().await.expect("free");
        let next = enqueue(request()).await;
        sleep(Duration::from_millis(age)).await;
        first.release().await.expect("released");
        let next = acquired(next).await;
        assert_eq!(locks.stats().handed_over - before, handed_over, "{age} ms");
        assert!(next.remaining() > ttl * 9 / 10, "{:?}", next.remaining());
        next.release().await.expect("released");
    }
}

#[tokio::test(start_paused = true)]
async fn no_handover_before_hold_at_least_is_over() {
    let hold_at_least = Duration::from_secs(5);
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).hold_at_least(hold_at_least);
    let first = first.acquire().await.expect("free");
    let started = Instant::now();
    let next = enqueue(locks.lock("k").ttl(TTL)).await;
    first.release().await.expect("released");
    let next = acquired(next).await;
    let elapsed = started.elapsed();
    assert!(elapsed >= hold_at_least, "{elapsed:?}");
    // A waiting caller tries again after 250 ms at most.
    let limit = hold_at_least + Duration::from_millis(300);
    assert!(elapsed < limit, "{elapsed:?}");
    assert_eq!(locks.stats().handed_over, 0);
    drop(next);
}

#[tokio::test(start_paused = true)]
async fn hold_at_least_and_max_hold_count_from_the_handover() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let hold_at_least = Duration::from_secs(10);
    let request = locks.lock("k").ttl(TTL).hold_at_least(hold_at_least);
    let next = enqueue(request.max_hold(TTL)).await;
    let last = enqueue(locks.lock("k").ttl(TTL)).await;
    sleep(Duration::from_millis(20)).await;
    drop(first);
    let next = acquired(next).await;
    assert_eq!(locks.stats().handed_over, 1);
    let started = Instant::now();
    next.release().await.expect("released");
    drop(acquired(last).await);
    let held = started.elapsed();
    assert!(held >= hold_at_least, "{held:?}");

    let first = locks.lock("k").ttl(TTL).wait_forever().acquire().await;
    let first = first.expect("free");
    let next = enqueue(locks.lock("k").ttl(TTL).max_hold(TTL * 2)).await;
    sleep(Duration::from_millis(30)).await;
    drop(first);
    let next = acquired(next).await;
    assert_eq!(locks.stats().handed_over, 2);
    let started = Instant::now();
    next.lost().await;
    let held = started.elapsed();
    assert!(
        held >= TTL * 2 && held < TTL * 2 + Duration::from_millis(10),
        "{held:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn no_handover_of_a_lost_lock() {
    let locks = LockManager::in_memory();
    let request = || locks.lock("k").ttl(TTL).extend(false);
    let first = request().acquire().await.expect("free");
    let next = enqueue(request()).await;
    let started = Instant::now();
    // The first caller never releases its lease. The next one gets the lock when that lease has expired.
    first.lost().await;
    let next = acquired(next).await;
    let elapsed = started.elapsed();
    assert!(
        elapsed >= TTL * 9 / 10 && elapsed < TTL + Duration::from_secs(1),
        "{elapsed:?}"
    );
    assert_eq!(locks.stats().handed_over, 0);
    assert!(first.is_lost() && !next.is_lost());
    drop(first);
    assert!(!next.is_lost(), "the lost lease released the next one");
    assert!(locks.lock("k").ttl(TTL).acquire().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_grow_with_each_handover_and_between_processes() {
    let fleet = Fleet::start(3);
    let recorder = Recorder::new();
    let last = Arc::new(AtomicU64::new(0));
    let mut work = JoinSet::new();
    let mut managers = Vec::new();
    for process in 0..3 {
        let locks = fleet.patient_manager().await;
        managers.push(locks.clone());
        for task in 0..6 {
            let (locks, recorder, last) = (locks.clone(), recorder.clone(), Arc::clone(&last));
            work.spawn(async move {
                for round in 0..150 {
                    let is_fenced = (task + round) % 3 != 0;
                    let request = locks.lock("k").ttl(TTL).wait(DEADLINE).fenced(is_fenced);
                    let lease = request.acquire().await.expect("acquired");
                    let entry = recorder.enter("k", &format!("{process}.{task}"));
                    if is_fenced {
                        let before =
                            last.swap(lease.fence().expect("it is fenced"), Ordering::SeqCst);
                        assert!(
                            lease.fence().expect("it is fenced") > before,
                            "{} after {before}",
                            lease.fence().expect("it is fenced")
                        );
                    } else {
                        assert_eq!(lease.fence(), None);
                    }
                    drop(entry);
                    lease.release().await.expect("released");
                }
            });
        }
    }
    work.join_all().await;
    assert_eq!(recorder.assert_exclusive("k"), 3 * 6 * 150);
    for locks in &managers {
        let stats = locks.stats();
        assert!(stats.handed_over > stats.acquired / 4, "{stats:?}");
    }
    eventually(DEADLINE, "no key is left", || fleet.nodes_with("k") == 0).await;
}

fn acquired_from_nodes(locks: &LockManager) -> u64 {
    let stats = locks.stats();
    stats.acquired.saturating_sub(stats.handed_over)
}

/// One process has many callers, and another one has a single caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_processes_get_the_lock_soon() {
    let fleet = Fleet::start(3);
    let busy = fleet.patient_manager().await;
    let other = fleet.patient_manager().await;
    let stop = Arc::new(AtomicBool::new(false));
    let running = use_lock_until(&stop, &busy, 32);
    eventually(DEADLINE, "locks are handed over", || {
        busy.stats().handed_over > 0
    })
    .await;
    for _ in 0..20 {
        let before = acquired_from_nodes(&busy);
        let request = other.lock("k").ttl(TTL).wait(DEADLINE);
        // This fails if the handovers never end.
        let lease = request.acquire().await.expect("acquired");
        // Each release is a chance for the other process, which can miss some on a busy machine.
        let overtaken = acquired_from_nodes(&busy).saturating_sub(before);
        assert!(overtaken < 60, "overtaken {overtaken} times");
        lease.release().await.expect("released");
    }
    stop.store(true, Ordering::SeqCst);
    running.join_all().await;
}

/// Only one node has the mark of a waiting process, and it answers last.
///
/// The releasing process must wait for this answer. Otherwise it acquires the lock again before the other process can.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_processes_get_the_lock_even_if_the_node_with_their_mark_is_slow() {
    let fleet = Fleet::start(3).behind_proxies();
    let busy = fleet.patient_manager().await;
    let other = fleet.patient_manager().await;
    let held = busy.lock("k").ttl(TTL).acquire().await.expect("free");
    let waiting = tokio::spawn(other.lock("k").ttl(TTL).wait(DEADLINE).acquire());
    eventually(DEADLINE, "a process waits", || {
        fleet.nodes_with_waiters() == 1
    })
    .await;
    for (server, proxy) in fleet.servers().iter().zip(fleet.proxies()) {
        if server.exists("{k}:lock-waits") {
            proxy.set(Mode::Delay {
                requests: Duration::ZERO,
                answers: Duration::from_millis(4),
            });
        }
    }
    held.release().await.expect("released");
    drop(waiting.await.expect("no panic").expect("released"));

    let stop = Arc::new(AtomicBool::new(false));
    let running = use_lock_until(&stop, &busy, 8);
    // How often the busy process acquired the lock while the other one waited.
    let mut overtaken = Vec::new();
    for _ in 0..21 {
        let before = acquired_from_nodes(&busy);
        let request = other.lock("k").ttl(TTL).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquired");
        overtaken.push(acquired_from_nodes(&busy) - before);
        lease.release().await.expect("released");
    }
    overtaken.sort_unstable();
    assert!(overtaken[10] <= 2, "{overtaken:?}");
    stop.store(true, Ordering::SeqCst);
    running.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn no_handover_during_a_shutdown() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let next = enqueue(locks.lock("k").ttl(TTL)).await;
    let shutdown = tokio::spawn({
        let locks = locks.clone();
        async move { locks.shutdown(Duration::from_secs(5)).await }
    });
    let error = next.await.expect("no panic").expect_err("shutting down");
    assert_matches!(error, LockError::ShuttingDown { .. });
    drop(first);
    let shutdown = shutdown.await.expect("no panic");
    assert_eq!((shutdown.stopped, shutdown.left), (0, 0));
    assert_eq!(locks.stats().handed_over, 0);
}

/// The next caller was not polled between the handover and the shutdown.
#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_a_lock_that_was_just_handed_over() {
    let site = TestNodes::embedded();
    let (locks, rival) = (site.manager().await, site.manager().await);
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let mut next = pin!(locks.lock("k").ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut next).is_pending());
    first.release().await.expect("handed over");
    let mut shutdown = pin!(locks.shutdown(Duration::from_secs(5)));
    assert!(poll!(&mut shutdown).is_pending(), "the lock is still held");
    let error = next.await.expect_err("shutting down");
    assert_matches!(error, LockError::ShuttingDown { .. });
    let shutdown = shutdown.await;
    assert_eq!((shutdown.stopped, shutdown.left), (0, 0));
    site.free(&rival, &["k"]).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_caller_gets_the_lock_if_the_first_one_is_dropped_after_the_handover() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let mut dropped = Box::pin(locks.lock("k").ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut dropped).is_pending());
    let next = enqueue(locks.lock("k").ttl(TTL)).await;
    first.release().await.expect("handed over");
    drop(dropped);
    drop(acquired(next).await);
    assert_eq!(locks.stats().handed_over, 1);
}

/// The caller is not polled until the lock has expired, so it needs a new lock from the nodes.
#[tokio::test(start_paused = true)]
async fn an_expired_lock_is_not_used_after_its_handover() {
    let locks = LockManager::in_memory();
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let mut next = pin!(locks.lock("k").ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut next).is_pending());
    first.release().await.expect("handed over");
    sleep(TTL * 2).await;
    let next = next.await.expect("acquired");
    assert!(next.remaining() > TTL * 9 / 10, "{:?}", next.remaining());
    assert_eq!(locks.stats().handed_over, 0);
    next.release().await.expect("released");
}

/// Many callers of one process hold the lock for `hold` each, while another process waits for it.
///
/// Returns how many callers get the lock before the other process.
async fn leases_before_another_process(hold: Duration) -> usize {
    let site = TestNodes::embedded();
    let (locks, other) = (site.manager().await, site.manager().await);
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let waiting = enqueue(other.lock("k").ttl(TTL)).await;
    let mut queue = JoinSet::new();
    for _ in 0..2_500 {
        let request = locks.lock("k").ttl(TTL).wait_forever();
        queue.spawn(async move { request.run(|_| sleep(hold)).await.expect("acquired") });
        yield_now().await;
    }
    first.release().await.expect("handed over");
    drop(acquired(waiting).await);
    let leases = usize::try_from(locks.stats().acquired).expect("a small number");
    queue.join_all().await;
    leases
}

#[tokio::test(start_paused = true)]
async fn handovers_end_after_fifty_milliseconds() {
    let leases = leases_before_another_process(Duration::from_millis(5)).await;
    assert!((10..=13).contains(&leases), "{leases}");
}

#[tokio::test(start_paused = true)]
async fn handovers_end_after_a_thousand_leases() {
    let leases = leases_before_another_process(Duration::ZERO).await;
    assert_eq!(leases, 1_000);
}

/// Without a handover, the next caller sends its request after the release. So all nodes grant the first attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_request_arrives_after_the_release() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    for server in fleet.servers() {
        server.reset_command_stats();
    }
    let mut work = JoinSet::new();
    for task in 0..4 {
        let locks = locks.clone();
        work.spawn(async move {
            for _ in 0..100 {
                // Different TTLs prevent handovers.
                let request = locks.lock("k").ttl(TTL * (task + 1) / 4).wait(DEADLINE);
                let lease = request.acquire().await.expect("acquired");
                drop(lease);
            }
        });
    }
    work.join_all().await;
    eventually(DEADLINE, "no key is left", || fleet.nodes_with("k") == 0).await;
    assert_eq!(locks.stats().handed_over, 0);
    // A node without the key may still be behind. The shutdown waits for the responses of all nodes.
    locks.shutdown(DEADLINE).await;
    for server in fleet.servers() {
        // One more `SET` may store that the server has a vote.
        let sets = server.command_stats()["set"];
        assert!((400..=401).contains(&sets), "{sets}");
    }
}

/// After a failed renewal, the process cannot know whether it still holds the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_handover_after_a_failed_renewal() {
    let fleet = Fleet::start(3).behind_proxies();
    let locks = fleet.patient_manager().await;
    let first = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let next = enqueue(locks.lock("k").ttl(TTL)).await;
    for proxy in fleet.proxies() {
        proxy.set(Mode::Refuse);
    }
    let error = first.extend().await.expect_err("no node answers");
    for proxy in fleet.proxies() {
        proxy.set(Mode::Pass);
    }
    let released = first.release();
    assert_eq!(locks.stats().handed_over, 0, "{error}");
    let _ = released.await;
    drop(acquired(next).await);
    assert_eq!(locks.stats().handed_over, 0, "{error}");
}
