//! Causes every documented metric, span and event on real servers.

use crate::operators::telemetry::metrics_recorder::{self, counter};
use crate::operators::telemetry::trace_recorder::TraceRecorder;
use axum_core::response::IntoResponse;
use futures_util::future::select_all;
use lock_runtime::{LockError, LockManager, LockRequest, OnLost, distributed_lock};
use lock_tests::{
    DEADLINE, Fleet, Mode, Proxy, dropped_after, eventually, eventually_async, ready,
};
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use tracing::Level;

/// Every key contains this text, and nothing else does. So a test can find keys in logs and metrics.
pub(crate) const SECRET: &str = "iban-nl91abna";

/// The TTL of locks that are renewed or expire.
const SHORT: Duration = Duration::from_secs(3);

/// The TTL of locks that are released before their first renewal.
const LONG: Duration = Duration::from_secs(30);

/// A busy machine must not look like an outage. But a real outage has to be noticed before a short lease expires.
const NODE_TIMEOUT: Duration = Duration::from_millis(700);

/// With this timeout, a caller soon gives up after a split vote.
const SHORT_NODE_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs the whole scenario. Returns the recorded spans and events, and the names of the nodes.
pub(crate) async fn run_everything() -> (TraceRecorder, Vec<String>) {
    metrics_recorder::install();
    let recorder = TraceRecorder::new(Level::TRACE);
    tracing::subscriber::set_global_default(recorder.clone())
        .expect("no other subscriber is installed");
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let scenario = Scenario {
        locks: manager(&fleet, NODE_TIMEOUT).await,
        other_process: manager(&fleet, NODE_TIMEOUT).await,
        fleet,
    };
    scenario.outcomes_of_calls().await;
    scenario.renewals_and_losses().await;
    scenario.full_node().await;
    scenario.overload().await;
    scenario.outages().await;
    scenario.shutdown().await;
    without_manager().await;
    let nodes = scenario.fleet.proxies().iter().map(Proxy::name);
    (recorder, nodes.collect())
}

async fn manager(fleet: &Fleet, node_timeout: Duration) -> LockManager {
    let locks = fleet.builder().node_timeout(node_timeout).build();
    let locks = locks.expect("the configuration is valid");
    ready(&locks).await;
    locks
}

struct Scenario {
    fleet: Fleet,
    locks: LockManager,
    /// The nodes see this manager as another process.
    other_process: LockManager,
}

fn key(name: &str) -> String {
    format!("{name}:{SECRET}")
}

fn request(locks: &LockManager, name: &'static str, ttl: Duration) -> LockRequest {
    locks.lock(key(name)).name(name).ttl(ttl)
}

#[distributed_lock(key = "pay:{id}", ttl = "30s", name = "pay", manager = locks)]
async fn pay(locks: &LockManager, id: &str) -> Result<(), LockError> {
    tracing::info!("in the body");
    Ok(())
}

#[distributed_lock(key = "tick:{id}", ttl = "30s", name = "tick", on_busy = skip, manager = locks)]
async fn tick(locks: &LockManager, id: &str) {}

#[distributed_lock(key = "report:{id}", ttl = "30s", every = "1h", name = "report", manager = locks, max_hold = "30d")]
async fn report(locks: &LockManager, id: &str) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "unmanaged:{id}", ttl = "30s", name = "unmanaged")]
async fn unmanaged(id: &str) -> Result<(), LockError> {
    Ok(())
}

/// Waits until a counter is above zero.
async fn wait_for_count(metric: &str, labels: &[(&str, &str)]) {
    eventually(DEADLINE, metric, || match counter(metric, labels) {
        Some(1..) => Ok(()),
        other => Err(format!("{labels:?}: {other:?}")),
    })
    .await;
}

impl Scenario {
    async fn outcomes_of_calls(&self) {
        let Self {
            locks,
            other_process,
            ..
        } = self;
        pay(locks, SECRET).await.expect("the lock is free");

        let held = request(other_process, "busy", LONG)
            .acquire()
            .await
            .expect("the lock is free");
        let busy = request(locks, "busy", LONG).run(async |_| ()).await;
        assert_matches!(busy, Err(LockError::Busy { .. }));
        let waiting = request(locks, "busy", LONG).wait_forever();
        let dropped = dropped_after(1, waiting.run(async |_| ())).await;
        assert!(dropped.is_none(), "the lock is not held");
        held.release().await.expect("the lock is released");

        let skipped = other_process.lock(format!("tick:{SECRET}")).ttl(LONG);
        let held = skipped.acquire().await.expect("the lock is free");
        tick(locks, SECRET).await;
        held.release().await.expect("the lock is released");

        let first = request(locks, "handover", LONG)
            .acquire()
            .await
            .expect("the lock is free");
        let next = tokio::spawn(request(locks, "handover", LONG).wait(DEADLINE).acquire());
        eventually(DEADLINE, "the call waits", || {
            metrics_recorder::gauge("lock_waiters", &[("name", "handover")]) == Some(1.0)
        })
        .await;
        first.release().await.expect("the lock is released");
        let next = next
            .await
            .expect("the task does not panic")
            .expect("the lock is handed over");
        next.release().await.expect("the lock is released");
        self.handover().await;

        let nested = request(locks, "nested", LONG).run(async |_| {
            let again = request(locks, "nested", LONG).run(async |_| ()).await;
            assert_matches!(again, Err(LockError::AlreadyHeld { .. }));
        });
        nested.await.expect("the lock is free");
        let refused = request(locks, "too long", LONG * 1000)
            .extend(false)
            .acquire()
            .await;
        assert_matches!(refused, Err(LockError::InvalidTtl { .. }));

        let request = request(locks, "panics", LONG);
        let panics = tokio::spawn(request.run(async |_| panic!("by the test")));
        assert!(panics.await.expect_err("the call panics").is_panic());
        self.split_vote().await;
        self.jobs().await;
        self.leader().await;
    }

    /// A leader that fails once, with its key in the error.
    async fn leader(&self) {
        let mut results = [Err(key("leader")), Ok(())].into_iter();
        let leader = self.locks.lead(key("leader")).ttl(LONG).restart();
        let ended = leader.run(|_| std::future::ready(results.next().expect("two terms")));
        ended.await.expect("the second term succeeds");
    }

    /// A job that skips, one that is late, and one whose last run is cleared.
    async fn jobs(&self) {
        let Self { locks, .. } = self;
        report(locks, SECRET).await.expect("the lock is free");
        report(locks, SECRET).await.expect("it is skipped");
        let tick = |tick: u32| request(locks, "late", LONG).tick(tick).run(async |_| ());
        tick(2).await.expect("the lock is free");
        let late = tick(1).await.expect_err("an earlier tick");
        assert!(late.is_already_done(), "{late}");
        let cleared = locks.clear_last_run(key("late")).await;
        cleared.expect("the nodes are available");
        tick(1).await.expect("the last run was cleared");
    }

    /// A lock is handed over only shortly after it was acquired. On a busy machine, this may need several attempts.
    async fn handover(&self) {
        eventually_async(DEADLINE, "a lock is handed over", || async {
            let first = request(&self.locks, "handover", LONG).acquire().await;
            let next = tokio::spawn(
                request(&self.locks, "handover", LONG)
                    .wait(DEADLINE)
                    .acquire(),
            );
            tokio::task::yield_now().await;
            drop(first.expect("the lock is free"));
            drop(
                next.await
                    .expect("the task does not panic")
                    .expect("the lock is free"),
            );
            counter("lock_handovers_total", &[("name", "handover")]) > Some(0)
        })
        .await;
    }

    /// Two other clients keep one node each, so no client has a majority.
    async fn split_vote(&self) {
        let key = key("split");
        for (server, owner) in self.fleet.servers().iter().zip(["a", "b"]) {
            let _: String = server.command(&["SET", &key, owner, "PX", "30000"]);
        }
        let locks = manager(&self.fleet, SHORT_NODE_TIMEOUT).await;
        eventually_async(DEADLINE, "a split vote is counted", || async {
            let split = request(&locks, "split", LONG).acquire().await;
            assert!(split.is_err(), "two of three nodes are taken");
            counter("lock_quorum_attempts_total", &[("outcome", "split")]) > Some(0)
        })
        .await;
        for server in self.fleet.servers() {
            let _: u64 = server.command(&["DEL", &key]);
        }
    }

    /// Makes the nodes time out whenever they have recovered, as in an overload, until a call is rejected. The calls
    /// themselves switch the proxies, because a busy machine could not send enough requests to saturate them.
    async fn overload(&self) {
        let locks = manager(&self.fleet, NODE_TIMEOUT).await;
        let too_slow = &Mode::Delay {
            requests: Duration::ZERO,
            answers: NODE_TIMEOUT * 3 / 2,
        };
        let callers = (0..32).map(|caller| {
            let request = locks.lock(key(&format!("surge:{caller}"))).name("surge");
            Box::pin(async move {
                loop {
                    match request.clone().ttl(LONG).acquire().await {
                        Ok(_lease) => self.set_all_proxies(too_slow),
                        Err(error) if error.to_string().contains("nodes are overloaded") => return,
                        Err(_) => self.set_all_proxies(&Mode::Pass),
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            })
        });
        let rejection = tokio::time::timeout(DEADLINE * 4, select_all(callers)).await;
        drop(rejection.expect("a call is rejected"));

        self.set_all_proxies(&Mode::Pass);
        locks.shutdown(Duration::ZERO).await;
        ready(&self.locks).await;
    }

    async fn renewals_and_losses(&self) {
        let Self { locks, .. } = self;
        let renewed = request(locks, "renewed", SHORT).run(async |_| {
            let labels = [("name", "renewed"), ("outcome", "renewed")];
            wait_for_count("lock_renewals_total", &labels).await;
        });
        let taken = request(locks, "taken", SHORT).run(async |lease| {
            let taken = locks.force_release(key("taken")).await;
            assert!(taken.expect("the key is valid").is_complete());
            lease.lost().await;
            std::future::pending::<()>().await;
        });
        let stopped = request(locks, "stopped", SHORT).max_hold(SHORT);
        let stopped = stopped.run(async |_| std::future::pending::<()>().await);
        let continued = request(locks, "continued", SHORT / 2).extend(false);
        let continued = continued.on_lost(OnLost::Continue).run(async |lease| {
            lease.lost().await;
        });
        let paused = request(locks, "paused", SHORT).run(async |_| {
            let paused = locks.pause(key("paused"), LONG).await;
            paused.expect("the nodes respond");
            std::future::pending::<()>().await;
        });
        let (renewed, taken, stopped, continued, paused) =
            tokio::join!(renewed, taken, stopped, continued, paused);
        paused.expect_err("the lock is paused");
        renewed.expect("the lock is renewed");
        let taken = taken.expect_err("the lock was taken");
        assert!(taken.to_string().contains("another client"), "{taken}");
        stopped.expect_err("max_hold is over");
        continued.expect("the function continues");
        wait_for_count(
            "lock_losses_total",
            &[("name", "continued"), ("reason", "expired")],
        )
        .await;
        runtime_stops().await;
    }

    /// A node without free memory rejects new locks.
    async fn full_node(&self) {
        let [first, ..] = self.fleet.servers() else {
            panic!("no servers");
        };
        let _: String = first.command(&["CONFIG", "SET", "maxmemory", "1"]);
        let name = self.fleet.proxies()[0].name();
        eventually_async(DEADLINE, "the node rejects a lock", || async {
            let _ = request(&self.locks, "full", LONG).acquire().await;
            counter(
                "lock_node_failures_total",
                &[("lock_node", &name), ("kind", "refused")],
            ) > Some(0)
        })
        .await;
        let _: String = first.command(&["CONFIG", "SET", "maxmemory", "0"]);
    }

    fn set_all_proxies(&self, mode: &Mode) {
        for proxy in self.fleet.proxies() {
            proxy.set(mode.clone());
        }
    }

    async fn outages(&self) {
        let Self { locks, .. } = self;
        let name = self.fleet.proxies()[1].name();
        let outage = request(locks, "outage", SHORT).run(async |_| {
            self.set_all_proxies(&Mode::Blackhole);
            let labels = [("name", "outage"), ("outcome", "inconclusive")];
            wait_for_count("lock_renewals_total", &labels).await;
            self.set_all_proxies(&Mode::Pass);
            let labels = [("name", "outage"), ("outcome", "renewed")];
            // A renewal is counted before its recovery is logged, and a release in between would prevent that line.
            eventually(DEADLINE, "a second renewal", || {
                matches!(counter("lock_renewals_total", &labels), Some(2..))
            })
            .await;
        });
        outage.await.expect("the outage was short enough");
        wait_for_count(
            "lock_node_failures_total",
            &[("lock_node", &name), ("kind", "timeout")],
        )
        .await;

        let unconfirmed = request(locks, "unconfirmed", LONG).run(async |_| {
            self.set_all_proxies(&Mode::Refuse);
        });
        unconfirmed
            .await
            .expect("the call returns the result of its function");
        wait_for_count("lock_releases_failed_total", &[("name", "unconfirmed")]).await;
        self.set_all_proxies(&Mode::Pass);
        ready(locks).await;
        let forgotten = request(locks, "forgotten", LONG).tick(1).run(async |_| {
            self.set_all_proxies(&Mode::Refuse);
        });
        forgotten.await.expect("the job has succeeded");

        let outage = pay(locks, SECRET)
            .await
            .expect_err("the nodes are unavailable");
        drop(outage.into_response());
        tick(locks, SECRET).await;
        wait_for_count(
            "lock_node_failures_total",
            &[("lock_node", &name), ("kind", "connection")],
        )
        .await;

        let expired = {
            self.set_all_proxies(&Mode::Pass);
            ready(locks).await;
            let expired = request(locks, "expired", SHORT / 2).run(async |_| {
                self.set_all_proxies(&Mode::Refuse);
                std::future::pending::<()>().await;
            });
            expired.await
        };
        assert_matches!(expired, Err(LockError::Lost { .. }));
        self.set_all_proxies(&Mode::Pass);
        ready(locks).await;
    }

    async fn shutdown(&self) {
        let locks = manager(&self.fleet, NODE_TIMEOUT).await;
        let started = Arc::new(tokio::sync::Notify::new());
        let request = request(&locks, "endless", LONG);
        let is_started = Arc::clone(&started);
        let endless = tokio::spawn(request.run(async move |_| {
            is_started.notify_one();
            std::future::pending::<()>().await;
        }));
        started.notified().await;
        let shutdown = locks.shutdown(Duration::ZERO).await;
        assert_eq!(shutdown.stopped, 1);
        endless
            .await
            .expect("the task does not panic")
            .expect_err("the call is stopped");
        let late = pay(&locks, SECRET)
            .await
            .expect_err("the manager is shut down");
        assert_matches!(late, LockError::ShuttingDown { .. });
        tick(&locks, SECRET).await;
    }
}

/// The renewal task of embedded nodes stops with its runtime.
async fn runtime_stops() {
    let locks = LockManager::in_memory();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let request = request(&locks, "orphan", LONG);
    let lease = runtime.spawn(request.acquire()).await;
    let lease = lease
        .expect("the task does not panic")
        .expect("the lock is free");
    runtime.shutdown_background();
    wait_for_count(
        "lock_losses_total",
        &[("name", "orphan"), ("reason", "renewer")],
    )
    .await;
    assert!(lease.is_lost());
}

async fn without_manager() {
    assert!(
        std::env::var_os("LOCK_NODES").is_none(),
        "this test needs an environment without LOCK_NODES"
    );
    let error = unmanaged(SECRET)
        .await
        .expect_err("no manager is installed");
    assert_matches!(error, LockError::NotConfigured { .. });
}
