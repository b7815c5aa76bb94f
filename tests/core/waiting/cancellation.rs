//! A call that is dropped at any `.await` leaves no key, no task and no connection. Its manager still works.
//!
//! - `cancelled_at_random.rs` drops calls at random times.
//! - `nothing_left.rs` has more ways to end a call.
//! - `runtimes.rs` drops calls on other runtimes and threads.
//! - `memory.rs` looks for memory leaks.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, TestNodes, dropped_after, eventually};
use std::pin::Pin;
use std::time::Duration;
use tokio::task::yield_now;

/// Longer than any test takes, so a key that is gone was released and did not expire.
const TTL: Duration = Duration::from_mins(1);

/// Longer than a round trip to a server.
const SHORT_TIME: Duration = Duration::from_millis(150);

/// Every operation ends after fewer polls.
const MAX_POLLS: usize = 64;

/// The keys that the operations lock.
const KEYS: [&str; 3] = ["k1", "k2", "k3"];

/// Another client always holds this key.
const BUSY: &str = "busy";

type BoxFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A call that the tests drop.
struct Operation {
    name: &'static str,
    start: fn(LockManager) -> BoxFuture,
    /// Whether it shuts the manager down, which then grants no locks any more.
    is_shutdown: bool,
}

const fn operation(name: &'static str, start: fn(LockManager) -> BoxFuture) -> Operation {
    Operation {
        name,
        start,
        is_shutdown: false,
    }
}

#[distributed_lock(keys = ["k1", "k2", "k3"], ttl = TTL, wait = DEADLINE, fenced = true, lease = lease, manager = locks)]
async fn guarded(locks: &LockManager) -> Result<(), LockError> {
    yield_now().await;
    assert!(lease.fence().is_some());
    yield_now().await;
    Ok(())
}

fn assert_busy<T>(outcome: Result<T, LockError>) {
    match outcome {
        Ok(_) => panic!("there are two holders"),
        Err(error) => assert!(error.is_busy(), "{error}"),
    }
}

const OPERATIONS: &[Operation] = &[
    operation("acquire and release", |locks| {
        Box::pin(async move {
            let lease = locks.lock("k1").ttl(TTL).acquire().await.expect("free");
            yield_now().await;
            lease.release().await.expect("released");
        })
    }),
    operation("acquire a busy lock", |locks| {
        Box::pin(async move { assert_busy(locks.lock(BUSY).ttl(TTL).acquire().await) })
    }),
    operation("wait for a busy lock", |locks| {
        Box::pin(
            async move { assert_busy(locks.lock(BUSY).ttl(TTL).wait(SHORT_TIME).acquire().await) },
        )
    }),
    operation("wait for a busy lock until a timeout", |locks| {
        Box::pin(async move {
            let waiting = locks.lock(BUSY).ttl(TTL).wait_forever().acquire();
            let outcome = tokio::time::timeout(SHORT_TIME, waiting).await;
            assert!(outcome.is_err(), "there are two holders");
        })
    }),
    operation("wait for a lock that is released", |locks| {
        Box::pin(async move {
            let first = locks.lock("k1").ttl(TTL).acquire().await.expect("free");
            let waiting = locks.lock("k1").ttl(TTL).wait_forever().acquire();
            let (second, first) = tokio::join!(waiting, first.release());
            first.expect("released");
            second.expect("free").release().await.expect("released");
        })
    }),
    operation("run a function", |locks| {
        Box::pin(async move {
            let request = locks.lock("k1").ttl(TTL).wait(DEADLINE);
            let function = |_| async {
                yield_now().await;
                yield_now().await;
            };
            request.run(function).await.expect("free");
        })
    }),
    operation(
        "call a guarded function with several keys and a fencing token",
        |locks| Box::pin(async move { guarded(&locks).await.expect("free") }),
    ),
    operation("renew", |locks| {
        Box::pin(async move {
            let lease = locks.lock("k1").ttl(TTL).acquire().await.expect("free");
            for _ in 0..3 {
                lease.extend().await.expect("still held");
            }
            drop(lease);
        })
    }),
    operation("renew and release several keys", |locks| {
        Box::pin(async move {
            let request = locks.lock_all(KEYS).ttl(TTL).fenced(true);
            let lease = request.acquire().await.expect("free");
            lease.extend().await.expect("still held");
            lease.release().await.expect("released");
        })
    }),
    operation("acquire several keys of which the last is busy", |locks| {
        Box::pin(
            async move { assert_busy(locks.lock_all(["a", "b", BUSY]).ttl(TTL).acquire().await) },
        )
    }),
    operation("hold a lock for longer than its function runs", |locks| {
        Box::pin(async move {
            let request = locks.lock("k1").ttl(TTL).hold_at_least(SHORT_TIME);
            request.run(|_| yield_now()).await.expect("free");
        })
    }),
    operation("wait for the end of a lease", |locks| {
        Box::pin(async move {
            let request = locks.lock("k1").ttl(SHORT_TIME).extend(false);
            // On a busy machine, the lease may expire before the call returns.
            if let Ok(lease) = request.acquire().await {
                lease.lost().await;
            }
        })
    }),
    operation("check whether the nodes are ready", |locks| {
        Box::pin(async move {
            locks.ready().await;
        })
    }),
    Operation {
        name: "wait for a function that never returns, and shut down",
        start: |locks| {
            Box::pin(async move {
                let function = locks.lock("k1").ttl(TTL).run(|_| std::future::pending());
                let shutdown = async {
                    yield_now().await;
                    locks.shutdown(SHORT_TIME).await
                };
                let (output, report): (Result<(), _>, _) = tokio::join!(function, shutdown);
                output.expect_err("the shutdown stopped the function");
                assert_eq!(report.left, 0);
            })
        },
        is_shutdown: true,
    },
];

/// Runs each operation again and again, and drops it after 0, 1, 2, … polls until it ends.
async fn drop_after_each_poll(site: &TestNodes) {
    let rival = site.manager().await;
    let busy = rival.lock(BUSY).ttl(TTL).acquire().await.expect("free");
    let mut total = 0;
    let other_tasks = TestNodes::callers_tasks();
    for operation in OPERATIONS {
        let mut dropped = 0;
        for polls in 0..MAX_POLLS {
            let clients_before = site.clients();
            let locks = site.manager().await;
            let clients = site.clients();
            let output = dropped_after(polls, (operation.start)(locks.clone())).await;
            site.idle(&locks, other_tasks).await;
            site.free(&rival, &KEYS).await;
            if !operation.is_shutdown {
                lock_tests::cycle(&locks, "k1", TTL).await;
            }
            assert_eq!(site.clients(), clients, "{}: {polls}", operation.name);
            drop(locks);
            eventually(DEADLINE, "its connections and its tasks are gone", || {
                site.clients() == clients_before && TestNodes::callers_tasks() == other_tasks
            })
            .await;
            if output.is_some() {
                break;
            }
            dropped += 1;
        }
        println!("{}: dropped {dropped} times", operation.name);
        assert!(dropped < MAX_POLLS, "{} did not end", operation.name);
        total += dropped;
    }
    // If a server answers during the first poll, the operation cannot be dropped at that `.await`.
    assert!(total >= 2 * OPERATIONS.len(), "dropped only {total} times");
    assert!(!busy.is_lost(), "the rival has lost its lock");
    busy.release().await.expect("released");
    site.free(&rival, &[BUSY, "a", "b"]).await;
}

/// Embedded nodes work on the runtime of the caller, so a dropped runtime stops them in the middle of a request.
#[test]
fn a_dropped_runtime_leaves_nothing_behind() {
    const MAX_YIELDS: usize = 40;
    let site = TestNodes::embedded();
    let observer = tokio::runtime::Runtime::new().expect("a runtime");
    let rival = observer.block_on(site.manager());
    let busy = observer.block_on(rival.lock(BUSY).ttl(TTL).acquire());
    let busy = busy.expect("free");
    for operation in OPERATIONS {
        let mut ended = false;
        for yields in 0..MAX_YIELDS {
            let locks = observer.block_on(site.manager());
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                // Without this, the runtime polls other tasks several times between two yields.
                .event_interval(1)
                .build()
                .expect("a runtime");
            let task = runtime.spawn((operation.start)(locks.clone()));
            runtime.block_on(async {
                for _ in 0..yields {
                    yield_now().await;
                }
            });
            ended = task.is_finished();
            drop(runtime);
            observer.block_on(site.free(&rival, &KEYS));
            if !operation.is_shutdown {
                observer.block_on(lock_tests::cycle(&locks, "k1", TTL));
            }
            if ended {
                println!("{}: ended after {yields} yields", operation.name);
                break;
            }
        }
        let needs_time =
            operation.name.starts_with("wait for") || operation.name.ends_with("the last is busy");
        assert!(ended || needs_time, "{} did not end", operation.name);
    }
    assert!(!busy.is_lost(), "the rival has lost its lock");
    observer.block_on(busy.release()).expect("released");
    observer.block_on(site.free(&rival, &[BUSY, "a", "b"]));
}

#[tokio::test]
async fn a_dropped_call_leaves_nothing_behind_on_servers() {
    drop_after_each_poll(&TestNodes::servers().await).await;
}

#[tokio::test]
async fn a_dropped_call_leaves_nothing_behind_on_embedded_nodes() {
    drop_after_each_poll(&TestNodes::embedded()).await;
}

mod heavy {
    use super::*;
    use lock_tests::{Fleet, Mode};
    use tokio::task::JoinSet;

    /// A manager requests at most this many locks at the same time. Other callers wait until a request ends.
    const MAX_REQUESTS: usize = 256;

    #[tokio::test]
    async fn callers_that_are_dropped_before_their_request_cause_no_request() {
        let fleet = Fleet::start(3).behind_proxies();
        fleet.bootstrap().await;
        let locks = fleet.patient_manager().await;
        for proxy in fleet.proxies() {
            proxy.set(Mode::Delay {
                requests: SHORT_TIME,
                answers: SHORT_TIME,
            });
        }
        for server in fleet.servers() {
            server.reset_command_stats();
        }
        let mut callers = JoinSet::new();
        for caller in 0..MAX_REQUESTS * 10 {
            callers.spawn(locks.lock(format!("r{caller}")).ttl(TTL).acquire());
        }
        eventually(DEADLINE, "the first callers have sent requests", || {
            let stats = fleet.servers()[0].command_stats();
            let requests = stats.get("set").copied().unwrap_or(0);
            requests >= MAX_REQUESTS as u64
        })
        .await;
        callers.shutdown().await;
        let last = locks.lock("last").ttl(TTL).acquire().await;
        last.expect("free").release().await.expect("released");
        fleet.assert_no_keys("*").await;
        for server in fleet.servers() {
            let stats = server.command_stats();
            let requests = stats.get("set").copied().unwrap_or(0);
            let limit = MAX_REQUESTS as u64 * 4;
            assert!((1..limit).contains(&requests), "{requests} requests");
        }
    }
}
