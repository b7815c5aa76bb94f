//! Callers can use any async runtime, several runtimes, a runtime without a timer, or none.

use futures_executor as executor;
use futures_util::FutureExt;
use lock_runtime::{LockError, LockManager, LockRequest, OnLost, distributed_lock};
use lock_tests::{DEADLINE, Fleet, Mode, TestNodes, eventually_blocking};
use std::assert_matches;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

/// Long, so that no key expires during a test.
const TTL: Duration = Duration::from_mins(1);

/// For leases that expire or are renewed during a test.
const SHORT_TTL: Duration = Duration::from_millis(1_500);

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn two_threads() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().unwrap()
}

fn without_timer() -> Runtime {
    Builder::new_current_thread().enable_io().build().unwrap()
}

fn without_drivers() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .build()
        .unwrap()
}

/// Sleeps without a runtime: another thread wakes the future.
async fn sleep(time: Duration) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        std::thread::sleep(time);
        let _ = sender.send(());
    });
    receiver.await.expect("the other thread wakes this one");
}

/// Waits until the lock is free.
async fn assert_free(locks: &LockManager, key: &str) {
    let started = Instant::now();
    loop {
        match locks.lock(key).ttl(TTL).acquire().await {
            Ok(lease) => return lease.release().await.expect("released"),
            Err(error) => assert!(started.elapsed() < DEADLINE, "{key} is not free: {error}"),
        }
        sleep(Duration::from_millis(5)).await;
    }
}

#[distributed_lock(key = key, ttl = TTL, wait = DEADLINE, lease = lease, manager = locks)]
async fn guarded(
    locks: &LockManager,
    key: &str,
    not_send: Rc<RefCell<u32>>,
) -> Result<u32, LockError> {
    sleep(Duration::from_millis(1)).await;
    assert!(!lease.is_lost());
    *not_send.borrow_mut() += 1;
    Ok(*not_send.borrow())
}

/// Uses all features of a manager in one future, which any runtime can poll.
async fn use_all_features(locks: LockManager, key: &str) {
    let started = Instant::now();
    while !locks.ready().await {
        assert!(started.elapsed() < DEADLINE, "the nodes do not answer");
    }
    let request = || locks.lock(key).ttl(TTL);
    let lease = request().wait(DEADLINE).acquire().await.expect("free");
    assert!(request().acquire().await.expect_err("held").is_busy());
    let wait = Duration::from_millis(60);
    let error = request().wait(wait).acquire().await.expect_err("held");
    assert!(error.is_busy() && error.elapsed() >= wait, "{error}");
    lease.extend().await.expect("held");
    lease.release().await.expect("released");

    // The future of this function is not `Send`.
    let count = Rc::new(RefCell::new(0));
    for calls in 1..=3 {
        let counted = guarded(&locks, key, Rc::clone(&count)).await;
        assert_eq!(counted.expect("free"), calls);
    }

    // Renewals do not need the runtime of the caller.
    let renewed = locks.lock(key).ttl(SHORT_TTL).wait(DEADLINE);
    let is_lost = renewed.run(|lease| async move {
        sleep(SHORT_TTL * 2).await;
        lease.is_lost()
    });
    assert!(!is_lost.await.expect("never lost"));

    // A function is stopped when its lock is lost, even if the caller's runtime has no timer.
    let not_renewed = || locks.lock(key).ttl(SHORT_TTL).wait(DEADLINE).extend(false);
    let lost = not_renewed().run(|_| std::future::pending::<()>()).await;
    assert_matches!(lost, Err(LockError::Lost { .. }));
    let continued = not_renewed().on_lost(OnLost::Continue);
    let body = continued.run(|lease| async move { lease.lost().await });
    body.await.expect("the body continues");

    let other = format!("{key}, second key");
    let both = locks.lock_all([key, &other]).ttl(TTL).fenced(true);
    let lease = both.wait(DEADLINE).acquire().await.expect("free");
    assert!(lease.fence().is_some());
    drop(lease);
    let hold_at_least = Duration::from_millis(20);
    let kept = request().wait(DEADLINE).hold_at_least(hold_at_least);
    drop(kept.acquire().await.expect("free"));
    assert_free(&locks, key).await;
    assert_free(&locks, &other).await;
}

/// A name, and a function that runs a future to its end.
type Executor = (&'static str, fn(Pin<Box<dyn Future<Output = ()>>>));

const EXECUTORS: [Executor; 4] = [
    ("one thread", |future| one_thread().block_on(future)),
    ("several threads", |future| two_threads().block_on(future)),
    ("LocalSet", |future| {
        LocalSet::new().block_on(&one_thread(), future);
    }),
    ("not tokio", executor::block_on),
];

const WITHOUT_TIMER: [Executor; 2] = [
    ("no timer", |future| without_timer().block_on(future)),
    ("no drivers", |future| without_drivers().block_on(future)),
];

/// A runtime with a paused clock. Its timers fire at once, although the servers still need real time.
fn paused(future: Pin<Box<dyn Future<Output = ()>>>) {
    let mut builder = Builder::new_current_thread();
    let runtime = builder.enable_all().start_paused(true).build().unwrap();
    runtime.block_on(future);
}

/// Uses one manager in several runtimes at once. The second round has new runtimes, and those of the first one have
/// ended.
fn assert_works_on(locks: &LockManager, executors: &[Executor]) {
    for _ in 0..2 {
        std::thread::scope(|threads| {
            for (name, execute) in executors {
                threads.spawn(|| execute(Box::pin(use_all_features(locks.clone(), name))));
            }
        });
    }
}

#[test]
fn a_manager_with_servers_works_on_any_runtime() {
    let fleet = Fleet::start(5);
    let locks = fleet.manager();
    assert_works_on(
        &locks,
        &[&EXECUTORS[..], &WITHOUT_TIMER, &[("paused", paused)]].concat(),
    );
    // The keys of fencing tokens start with `{`, and stay.
    one_thread().block_on(fleet.assert_no_keys("[^{]*"));
}

#[test]
fn a_manager_with_embedded_nodes_works_on_any_runtime_with_a_timer() {
    assert_works_on(&LockManager::in_memory(), &EXECUTORS);
}

/// Embedded nodes use the caller's runtime, so that a test can pause its clock. So they need its timer.
#[test]
fn embedded_nodes_return_errors_on_a_runtime_without_a_timer() {
    let locks = LockManager::in_memory();
    for (name, execute) in WITHOUT_TIMER {
        let held = executor::block_on(locks.lock(name).ttl(TTL).acquire()).expect("free");
        let locks = locks.clone();
        execute(Box::pin(async move {
            let waiting = locks.lock(name).ttl(TTL).wait(DEADLINE);
            let error = waiting.acquire().await.expect_err("there is no timer");
            assert!(error.is_outage(), "{name}: {error}");
            assert!(error.to_string().contains("timer"), "{name}: {error}");

            let request = locks.lock("free").ttl(TTL);
            let outcome = request.run(|_| std::future::pending::<()>()).await;
            let error = outcome.expect_err("the lease is not renewed");
            assert_matches!(error, LockError::Lost { .. }, "{name}: {error}");
            assert!(
                !held.is_lost(),
                "{name}: a lease of another runtime was lost"
            );
        }));
    }
    executor::block_on(assert_free(&locks, "free"));
}

/// `rival` checks that `locks` leaves no locks behind.
struct Case {
    site: TestNodes,
    locks: LockManager,
    rival: LockManager,
}

impl Case {
    fn both() -> [Self; 2] {
        let runtime = one_thread();
        let sites = [
            runtime.block_on(TestNodes::servers()),
            TestNodes::embedded(),
        ];
        sites.map(|site| {
            let (locks, rival) =
                runtime.block_on(async { (site.manager().await, site.manager().await) });
            Self { site, locks, rival }
        })
    }

    fn assert_free(&self, keys: &[&str]) {
        one_thread().block_on(self.site.free(&self.rival, keys));
    }

    fn operations(&self) -> Vec<(&'static str, Operation)> {
        start_operations(&self.locks)
    }
}

/// Starts one operation for each of `KEYS`, without a runtime.
fn start_operations(locks: &LockManager) -> Vec<(&'static str, Operation)> {
    let request = |key| locks.lock(key).ttl(TTL);
    let acquire_now = |request: LockRequest| executor::block_on(request.acquire()).expect("free");
    let kept = request("kept").hold_at_least(Duration::from_millis(50));
    let is_running = Arc::new(AtomicBool::new(false));
    let started = Arc::clone(&is_running);
    let mut body = Box::pin(request("body").run(move |_| {
        started.store(true, Ordering::SeqCst);
        std::future::pending::<()>()
    }));
    poll_until(body.as_mut(), || is_running.load(Ordering::SeqCst));
    let mut release = Box::pin(acquire_now(request("release")).release());
    poll_until(release.as_mut(), || true);
    let mut acquire = Box::pin(request("acquire").wait_forever().acquire());
    poll_until(acquire.as_mut(), || true);
    let lease = acquire_now(request("extend"));
    let mut extend = Box::pin(async move { lease.extend().await });
    poll_until(extend.as_mut(), || true);
    vec![
        ("lease", Box::new(acquire_now(request("lease")))),
        ("kept", Box::new(acquire_now(kept))),
        ("body", Box::new(body)),
        ("release", Box::new(release)),
        ("acquire", Box::new(acquire)),
        ("extend", Box::new(extend)),
    ]
}

const KEYS: [&str; 6] = ["lease", "kept", "body", "release", "acquire", "extend"];

/// A lease or an unfinished call. The tests can only drop it.
type Operation = Box<dyn Droppable>;
trait Droppable: Send {}
impl<T: Send> Droppable for T {}

/// Polls a future on this thread, at least once, until the condition holds.
fn poll_until<T>(mut future: Pin<&mut impl Future<Output = T>>, mut holds: impl FnMut() -> bool) {
    eventually_blocking(DEADLINE, "the operation has started", || {
        executor::block_on(std::future::poll_fn(|context| {
            let _ = future.as_mut().poll(context).is_ready();
            Poll::Ready(())
        }));
        holds()
    });
}

#[test]
fn operations_can_be_dropped_outside_any_runtime() {
    for case in Case::both() {
        for (key, operation) in case.operations() {
            std::thread::spawn(move || drop(operation))
                .join()
                .expect("no panic");
            case.assert_free(&[key]);
        }
    }
}

#[test]
fn operations_can_be_dropped_during_a_panic() {
    for case in Case::both() {
        for inside in [true, false] {
            let operations = case.operations();
            let unwind = || {
                let _operations = operations;
                panic!("on purpose");
            };
            let unwound = catch_unwind(AssertUnwindSafe(|| {
                if inside {
                    one_thread().block_on(async { unwind() });
                } else {
                    unwind();
                }
            }));
            unwound.expect_err("no panic");
            case.assert_free(&KEYS);
        }
    }
}

thread_local! {
    static KEPT: RefCell<Vec<Operation>> = const { RefCell::new(Vec::new()) };
}

/// At the end of a thread, its thread-locals are dropped. Those of tokio may already be gone then. A panic at this
/// point would abort the process.
#[test]
fn operations_can_be_dropped_with_the_thread_locals() {
    // After a clock was paused once in this process, tokio reads its thread-locals for the current time.
    one_thread().block_on(async { tokio::time::pause() });
    for case in Case::both() {
        for tokio_first in [true, false] {
            let operations = case.operations();
            let use_tokio = || one_thread().block_on(tokio::task::yield_now());
            let thread = std::thread::spawn(move || {
                if tokio_first {
                    use_tokio();
                }
                KEPT.with_borrow_mut(|kept| {
                    kept.extend(operations.into_iter().map(|(_, operation)| operation));
                });
                use_tokio();
            });
            thread.join().expect("no panic");
            case.assert_free(&KEYS);
        }
    }
}

/// A runtime that shuts down drops its tasks, on any thread and in any order.
#[test]
fn operations_can_be_dropped_while_a_runtime_shuts_down() {
    let shutdowns: [fn(Runtime); 3] = [drop, Runtime::shutdown_background, |runtime| {
        runtime.shutdown_timeout(Duration::ZERO);
    }];
    for case in Case::both() {
        for make in [one_thread, two_threads, without_timer, without_drivers] {
            for shut_down in shutdowns {
                let runtime = make();
                let (started, mut tasks) = tokio::sync::mpsc::channel(KEYS.len());
                for (key, operation) in case.operations() {
                    let started = started.clone();
                    runtime.spawn(async move {
                        let _operation = operation;
                        started.send(key).await.expect("the test waits for it");
                        std::future::pending::<()>().await;
                    });
                }
                for _ in KEYS {
                    runtime.block_on(tasks.recv()).expect("the task runs");
                }
                shut_down(runtime);
                case.assert_free(&KEYS);
            }
        }
    }
}

/// The thread of the manager sends the release.
#[test]
fn a_dropped_lock_is_released_while_the_callers_runtime_is_blocked() {
    let [case, _] = Case::both();
    let TestNodes::Servers(fleet) = &case.site else {
        panic!("the first case has no servers");
    };
    one_thread().block_on(async {
        for (key, operation) in case.operations() {
            drop(operation);
            eventually_blocking(DEADLINE, "the lock is released", || {
                fleet.nodes_with(key) == 0
            });
        }
    });
}

/// A drop that waited for the nodes would end after the timeout of a request that was sent before it.
#[test]
fn a_drop_does_not_wait_for_silent_nodes() {
    let fleet = Fleet::start(3).behind_proxies();
    let runtime = two_threads();
    runtime.block_on(fleet.bootstrap());
    let [locks, other] = [(); 2].map(|()| runtime.block_on(fleet.patient_manager()));
    let operations = start_operations(&locks);
    assert_eq!(operations.len(), KEYS.len());
    for proxy in fleet.proxies() {
        proxy.set(Mode::Blackhole);
    }
    let earlier_request = runtime.spawn(other.lock("earlier").acquire());
    drop(operations);
    drop(locks);
    assert!(!earlier_request.is_finished());
    for proxy in fleet.proxies() {
        proxy.set(Mode::Pass);
    }
    drop(runtime.block_on(earlier_request));
    for key in KEYS {
        runtime.block_on(fleet.assert_no_keys(key));
    }
}

/// A forked process does not have the thread of the manager, so a call must not wait for it.
#[test]
#[expect(unsafe_code, reason = "there is no safe fork")]
fn a_forked_process_gets_an_error_and_cannot_release_locks() {
    lock_tests::require_own_process();
    let fleet = Fleet::start(1);
    let locks = fleet.manager();
    let held = executor::block_on(locks.lock("k").ttl(TTL).wait(DEADLINE).acquire());
    let held = held.expect("free");
    // SAFETY: the child does not use other threads or their locks, and exits without running destructors.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let result = locks.lock("other").ttl(TTL).acquire().now_or_never();
        drop(held);
        let is_reported = result.is_some_and(|result| {
            result.is_err_and(|error| error.to_string().contains("was forked"))
        });
        // SAFETY: this only ends the child.
        unsafe { libc::_exit(i32::from(!is_reported)) };
    }
    assert!(child > 0, "{}", std::io::Error::last_os_error());
    let mut status = -1;
    // SAFETY: `status` lives longer than the call.
    let ended = unsafe { libc::waitpid(child, &raw mut status, 0) };
    assert_eq!((ended, status), (child, 0));
    assert!(held.remaining() > TTL / 2);
    assert_eq!(
        fleet.nodes_with("k"),
        1,
        "the fork released a lock of its parent"
    );
    executor::block_on(held.release()).expect("released");
}
