//! `shutdown` rejects new requests, gives running functions time to end, and then releases all locks of the manager.

use lock_runtime::{Lease, LockError, LockManager, LockRequest, OnLost, distributed_lock};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, dropped_after, eventually, ready, stays};
use std::assert_matches;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

mod log;
mod nested;
mod other_manager;
pub(crate) mod serve;
mod several_servers;
mod time_limit;

/// No key expires during a test.
const TTL: Duration = Duration::from_mins(1);

/// A lock that is not renewed expires during the test.
const SHORT_TTL: Duration = Duration::from_secs(3);

/// No test waits for this long. A shutdown with this grace period must end earlier.
pub(crate) const HOUR: Duration = Duration::from_hours(1);

fn request(locks: &LockManager, key: &str) -> LockRequest {
    locks.lock(key).ttl(TTL)
}

fn is_shutting_down<T>(result: &Result<T, LockError>) -> bool {
    matches!(result, Err(LockError::ShuttingDown { .. }))
}

/// Runs a function under the lock, and returns when the function has started.
async fn start<F>(
    request: LockRequest,
    function: impl FnOnce(Arc<Lease>) -> F + Send + 'static,
) -> JoinHandle<Result<F::Output, LockError>>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let (started, has_started) = oneshot::channel();
    let call = tokio::spawn(request.run(|lease| async move {
        started.send(()).expect("the test has ended");
        function(lease).await
    }));
    has_started.await.expect("acquire failed");
    call
}

async fn start_endless(locks: &LockManager, key: &str) -> JoinHandle<Result<(), LockError>> {
    start(request(locks, key), |_| std::future::pending()).await
}

async fn wait_until_on_all_nodes(fleet: &Fleet) {
    eventually(DEADLINE, "every node has the lock", || {
        fleet.nodes_with("k") == fleet.servers().len()
    })
    .await;
}

#[tokio::test]
async fn after_a_shutdown_every_request_is_rejected() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let report = locks.shutdown(HOUR).await;
    assert_eq!((report.stopped, report.left), (0, 0));

    let acquired = request(&locks, "k").wait(HOUR).acquire().await;
    let error = acquired.expect_err("acquired a lock after the shutdown");
    assert_matches!(&error, LockError::ShuttingDown { key, .. } if key.as_str() == "k");
    assert!(!error.is_busy() && !error.is_outage(), "{error}");
    let message = error.to_string();
    assert!(
        message.contains('k') && message.contains("shutting down"),
        "{message}"
    );
    let call = request(&locks, "k").run(|_| async { panic!("the function has run") });
    let returned: Result<(), _> = call.await;
    assert!(is_shutting_down(&returned), "{returned:?}");
    assert!(!locks.ready().await, "the manager still reports ready");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_function_with_on_busy_skip_does_not_run_after_a_shutdown() {
    #[distributed_lock(key = "job", ttl = "8s", on_busy = skip, manager = locks)]
    async fn without_result(locks: &LockManager) {
        panic!("the function has run");
    }
    #[distributed_lock(key = "job", ttl = "8s", on_busy = skip, manager = locks)]
    async fn with_result(locks: &LockManager) -> Result<(), LockError> {
        panic!("the function has run");
    }
    let locks = LockManager::in_memory();
    locks.shutdown(Duration::ZERO).await;
    without_result(&locks).await;
    let returned = with_result(&locks).await;
    assert!(is_shutting_down(&returned), "{returned:?}");
}

#[tokio::test]
async fn waiting_requests_fail_at_once() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let other_manager = fleet.patient_manager().await;
    let held = request(&other_manager, "k").acquire().await;
    let held = held.expect("acquire failed");
    wait_until_on_all_nodes(&fleet).await;
    let waiting = [
        request(&locks, "k").wait(HOUR),
        request(&locks, "k").wait_forever(),
        locks.lock_all(["a", "k"]).ttl(TTL).wait_forever(),
    ]
    .map(|request| tokio::spawn(request.acquire()));
    eventually(DEADLINE, "a request waits", || {
        fleet.nodes_with_waiters() > 0
    })
    .await;
    let report = locks.shutdown(HOUR).await;
    assert_eq!((report.stopped, report.left), (0, 0));
    for request in waiting {
        let acquired = request.await.expect("the request panicked");
        assert!(is_shutting_down(&acquired), "{acquired:?}");
    }
    assert!(!held.is_lost(), "the other manager has lost its lock");
    held.release().await.expect("release failed");
    fleet.assert_no_keys("*").await;
}

/// After a split vote, a request pauses before it tries again. The shutdown does not wait for this pause, but the
/// request must not continue after it.
#[tokio::test]
async fn a_request_with_a_split_vote_sends_nothing_after_the_shutdown() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    for round in 0..10 {
        let locks = fleet.manager();
        ready(&locks).await;
        let key = format!("k{round}");
        for (server, owner) in fleet.servers().iter().zip(["a", "a", "b", "b"]) {
            server.command::<()>(&["SET", &key, owner, "PX", "60000"]);
        }
        let waiting = tokio::spawn(request(&locks, &key).wait(HOUR).acquire());
        eventually(DEADLINE, "the vote is split", || {
            locks.stats().split_votes > 0
        })
        .await;
        locks.shutdown(HOUR).await;
        // Without these keys, the next request would get the lock.
        let delete_key_and_count_sets = |server: &RedisServer| {
            server.command::<()>(&["DEL", &key]);
            server.command_stats().remove("set")
        };
        let count_sets = || -> Vec<_> {
            let servers = fleet.servers().iter();
            servers.map(delete_key_and_count_sets).collect()
        };
        let before = count_sets();
        let acquired = waiting.await.expect("the request panicked");
        assert!(is_shutting_down(&acquired), "{acquired:?}");
        assert_eq!(before, count_sets(), "round {round}");
    }
}

#[tokio::test]
async fn the_shutdown_ends_when_the_last_function_returns() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let (finish, finished) = oneshot::channel();
    let call = start(request(&locks, "k"), |lease| async move {
        finished.await.expect("the test has ended");
        lease.is_lost()
    })
    .await;

    let shutdown = start_shutdown(locks.shutdown(HOUR)).await;
    finish.send(()).expect("the function was stopped");
    let report = shutdown.await;
    assert_eq!((report.stopped, report.left), (0, 0));
    // The process may exit at once, so the lock must be released already.
    assert_eq!(fleet.nodes_with("k"), 0);
    let returned = call.await.expect("the function panicked");
    let lost = returned.expect("the function was stopped");
    assert!(!lost);
}

/// Starts a shutdown, and checks that it does not end while a function runs.
async fn start_shutdown<T>(
    shutdown: impl Future<Output = T>,
) -> std::pin::Pin<Box<impl Future<Output = T>>> {
    let mut shutdown = Box::pin(shutdown);
    let ended = tokio::time::timeout(Duration::from_millis(50), &mut shutdown).await;
    assert!(
        ended.is_err(),
        "the shutdown ended while a function was running"
    );
    shutdown
}

#[tokio::test]
async fn a_function_that_does_not_end_in_time_is_stopped_before_its_lock_is_released() {
    let fleet = Arc::new(Fleet::start(5));
    let locks = fleet.patient_manager().await;
    let nodes = Arc::new(AtomicUsize::new(0));
    let count_nodes = DropGuard::new(
        (Arc::clone(&fleet), Arc::clone(&nodes)),
        |(fleet, nodes)| {
            nodes.store(fleet.nodes_with("k"), Ordering::SeqCst);
        },
    );
    let call = start(request(&locks, "k"), |_| async move {
        let _count_nodes = count_nodes;
        std::future::pending::<()>().await;
    })
    .await;
    wait_until_on_all_nodes(&fleet).await;

    let report = locks.shutdown(Duration::from_millis(20)).await;
    assert_eq!((report.stopped, report.left), (1, 0));
    assert_eq!(fleet.nodes_with("k"), 0);
    assert_eq!(
        nodes.load(Ordering::SeqCst),
        5,
        "the lock was released before the function was stopped"
    );
    let returned = call.await.expect("the function panicked");
    let error = returned.expect_err("the function returned");
    assert_matches!(error, LockError::Lost { .. });
    assert!(error.to_string().contains("shut down"), "{error}");
    assert_eq!(
        locks.stats().lost,
        0,
        "a lock that the shutdown released counts as lost"
    );
}

#[tokio::test]
async fn a_lease_without_a_function_is_lost_and_released() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let renewed = request(&locks, "k").acquire().await;
    let renewed = renewed.expect("acquire failed");
    let fixed = request(&locks, "fixed").extend(false).acquire().await;
    let fixed = fixed.expect("acquire failed");
    let (report, ()) = tokio::join!(locks.shutdown(Duration::from_millis(20)), renewed.lost());
    assert_eq!((report.stopped, report.left), (2, 0));
    assert!(renewed.is_lost() && fixed.is_lost());
    assert_eq!(fleet.nodes_with("k") + fleet.nodes_with("fixed"), 0);
    let extended = renewed.extend().await;
    assert_matches!(extended, Err(LockError::Lost { .. }));
    let released = renewed.release().await;
    released.expect("releasing a lock again after the shutdown failed");
    drop(fixed);
    fleet.assert_no_keys("*").await;
}

/// The application may still have a lease that was lost long ago.
#[tokio::test]
async fn a_lost_lease_does_not_delay_the_shutdown() {
    let fleet = Fleet::start(3);
    let locks = fleet.ready_manager().await;
    let request = |key| locks.lock(key).ttl(SHORT_TTL);
    let lost_before = request("k").max_hold(SHORT_TTL).acquire().await;
    let lost_before = lost_before.expect("acquire failed");
    lost_before.lost().await;
    // The keys are still there, because the last renewal was shortly before `max_hold`.
    assert_eq!(fleet.nodes_with("k"), 3);
    let leaked = request("leaked").extend(false).acquire().await;
    std::mem::forget(leaked.expect("acquire failed"));
    let lost_meanwhile = request("l").extend(false).acquire().await;
    let lost_meanwhile = lost_meanwhile.expect("acquire failed");

    let report = locks.shutdown(HOUR).await;
    assert_eq!((report.stopped, report.left), (0, 0));
    assert!(
        lost_meanwhile.is_lost(),
        "the shutdown did not wait for a lease that was still valid"
    );
    assert_eq!(fleet.nodes_with("k"), 0);
    let released = lost_before.release().await;
    released.expect("releasing a lock again after the shutdown failed");
}

#[test]
fn a_lease_whose_runtime_has_ended_does_not_delay_the_shutdown() {
    let new_runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().build().unwrap()
    };
    let locks = LockManager::in_memory();
    let runtime = new_runtime();
    let lease = runtime.block_on(request(&locks, "k").acquire());
    let lease = lease.expect("acquire failed");
    drop(runtime);
    assert!(lease.is_lost());
    let report = new_runtime().block_on(locks.shutdown(HOUR));
    assert_eq!((report.stopped, report.left), (0, 0));
}

/// The report counts a function that the shutdown could not stop. Its lock is renewed for longer than its TTL.
async fn assert_function_keeps_its_lock(fleet: &Fleet, locks: &LockManager) {
    let report = locks.shutdown(Duration::ZERO).await;
    assert_eq!((report.stopped, report.left), (1, 1));
    stays(SHORT_TTL, "a majority has the lock", || {
        fleet.nodes_with("k") >= 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_that_blocks_its_thread_keeps_its_lock() {
    let fleet = Fleet::start(3);
    let locks = fleet.ready_manager().await;
    let (finish, finished) = std::sync::mpsc::channel();
    let request = locks.lock("k").ttl(SHORT_TTL);
    let call = start(request, |_| async move { finished.recv() }).await;
    wait_until_on_all_nodes(&fleet).await;

    assert_function_keeps_its_lock(&fleet, &locks).await;
    finish.send(()).expect("the function has ended");
    let returned = call.await.expect("the function panicked");
    assert!(returned.is_ok(), "the function was stopped: {returned:?}");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_function_with_on_lost_continue_keeps_its_lock_until_it_ends() {
    let fleet = Fleet::start(3);
    let locks = fleet.ready_manager().await;
    let (finish, finished) = oneshot::channel();
    let request = locks.lock("k").ttl(SHORT_TTL).on_lost(OnLost::Continue);
    let call = start(request, |lease| async move {
        lease.lost().await;
        finished.await.expect("the test has ended");
    })
    .await;
    wait_until_on_all_nodes(&fleet).await;

    assert_function_keeps_its_lock(&fleet, &locks).await;
    finish.send(()).expect("the function was stopped");
    let returned = call.await.expect("the function panicked");
    returned.expect("the function was stopped");
    fleet.assert_no_keys("*").await;
}

/// Otherwise another process could run the same job again too early.
#[tokio::test]
async fn a_lock_with_hold_at_least_stays_after_the_shutdown() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let request = request(&locks, "k").hold_at_least(Duration::from_secs(50));
    request.run(|_| async {}).await.expect("acquire failed");
    let report = locks.shutdown(HOUR).await;
    assert_eq!((report.stopped, report.left), (0, 0));
    assert_eq!(fleet.nodes_with("k"), 3);
    for server in fleet.servers() {
        assert!((1..=50_000).contains(&server.pttl("k")));
    }
}

#[tokio::test]
async fn a_cancelled_shutdown_stops_no_function_and_can_be_repeated() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let call = start_endless(&locks, "k").await;
    for polls in 0..=1 {
        dropped_after(polls, locks.shutdown(HOUR)).await;
    }
    drop(start_shutdown(locks.shutdown(HOUR)).await);
    let acquired = request(&locks, "other").acquire().await;
    assert!(is_shutting_down(&acquired), "{acquired:?}");
    assert!(!call.is_finished());
    assert_eq!(locks.stats().stopped, 0);

    let (first, second) = tokio::join!(
        locks.shutdown(Duration::from_millis(20)),
        locks.shutdown(HOUR)
    );
    assert_eq!((first.stopped, first.left), (1, 0));
    assert_eq!(second.left, 0);
    let returned = call.await.expect("the function panicked");
    returned.expect_err("the function returned");
    assert_eq!(fleet.nodes_with("k"), 0);
}

#[tokio::test]
async fn a_call_that_is_queued_before_the_first_connection_is_rejected() {
    let fleet = Fleet::start(1).behind_proxies();
    fleet.proxies()[0].set(Mode::Blackhole);
    let locks = fleet.manager();
    let [mut first, mut queued] = [(); 2].map(|()| Box::pin(locks.lock("k").ttl(TTL).acquire()));
    assert!(futures_util::poll!(&mut first).is_pending());
    assert!(futures_util::poll!(&mut queued).is_pending());

    let (_, _, queued) = tokio::join!(locks.shutdown(Duration::ZERO), first, queued);
    let error = queued.unwrap_err();
    assert_matches!(error, LockError::ShuttingDown { .. });
}
