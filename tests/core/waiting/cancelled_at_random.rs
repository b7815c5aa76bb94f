//! Thousands of calls are cancelled at random times, while the network has faults.
//!
//! A lock never has two holders, and in the end no key, task or connection is left.

use lock_runtime::{LockManager, LockRequest};
use lock_tests::version::acquire_command;
use lock_tests::{DEADLINE, Fleet, Mode, Proxy, TestNodes, eventually, ready};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, yield_now};

/// Longer than any test takes, so a key that is gone was released and did not expire.
const TTL: Duration = Duration::from_mins(1);

mod heavy {
    use super::*;

    const CALLERS: u64 = 64;
    const CALLS_PER_CALLER: usize = 64;
    const NODE_TIMEOUT: Duration = Duration::from_millis(40);

    /// For each key, whether a caller holds it.
    type HeldKeys = Arc<Vec<AtomicBool>>;

    /// Marks a key as held until this is dropped.
    struct Holder(HeldKeys, usize);

    impl Holder {
        fn new(held: &HeldKeys, key: usize) -> Self {
            let is_held = held[key].swap(true, Ordering::SeqCst);
            assert!(!is_held, "r{key} has two holders");
            Self(Arc::clone(held), key)
        }
    }

    impl Drop for Holder {
        fn drop(&mut self) {
            self.0[self.1].store(false, Ordering::SeqCst);
        }
    }

    /// Network faults, each with the mode of the nodes that have it.
    fn network_faults() -> Vec<(&'static str, HashMap<usize, Mode>)> {
        let delay = |millis| Mode::Delay {
            requests: Duration::from_millis(millis),
            answers: Duration::from_millis(millis),
        };
        let cut = |word: &str| Mode::CutAfter {
            word: word.to_owned(),
            times: usize::MAX,
        };
        vec![
            ("no fault", HashMap::new()),
            (
                "two nodes are slow",
                HashMap::from([(3, delay(2)), (4, delay(8))]),
            ),
            (
                "two nodes are slower than the timeout",
                HashMap::from([(0, delay(30)), (1, delay(60))]),
            ),
            (
                "one node does not answer",
                HashMap::from([(2, Mode::HoldAnswers)]),
            ),
            (
                "two nodes close the connection instead of an answer",
                HashMap::from([(0, cut(acquire_command())), (1, cut("EVALSHA"))]),
            ),
            (
                "one node loses its answers and one is down",
                HashMap::from([(1, Mode::DropAnswers), (3, Mode::Refuse)]),
            ),
        ]
    }

    /// Uses a lock in a random way. Errors are expected.
    async fn random_call(locks: LockManager, held: HeldKeys, mut random: fastrand::Rng) {
        let key = random.usize(..held.len());
        let request = || -> LockRequest {
            let wait = Duration::from_millis([0, 150][key % 2]);
            let request = locks.lock(format!("r{key}")).ttl(TTL).wait(wait);
            request.fenced(key.is_multiple_of(4))
        };
        match random.u8(..6) {
            0 => drop(request().acquire().await),
            1 => {
                if let Ok(lease) = request().acquire().await {
                    let holder = Holder::new(&held, key);
                    yield_now().await;
                    drop(holder);
                    let _ = lease.release().await;
                }
            }
            2 => {
                if let Ok(lease) = request().acquire().await {
                    let _ = lease.extend().await;
                }
            }
            3 => {
                let keys = [key, (key + 1) % held.len()].map(|key| format!("r{key}"));
                drop(locks.lock_all(keys).ttl(TTL).acquire().await);
            }
            4 => {
                locks.ready().await;
            }
            _ => {
                let function = async |_lease| {
                    let _holder = Holder::new(&held, key);
                    for _ in 0..4 {
                        yield_now().await;
                    }
                };
                let _ = request().run(function).await;
            }
        }
    }

    /// Drops the call after 0.1 to 100 ms, and returns whether it was still running. Short times are more frequent.
    async fn drop_at_random(call: impl Future<Output = ()>, random: &mut fastrand::Rng) -> bool {
        let timeout = Duration::from_secs_f64(10_f64.powf(random.f64() * 3.0 - 4.0));
        tokio::time::timeout(timeout, call).await.is_err()
    }

    /// Runs the call in a task and aborts it after a few polls. Returns whether it was still running.
    async fn abort_at_random(
        call: impl Future<Output = ()> + Send + 'static,
        random: &mut fastrand::Rng,
    ) -> bool {
        let task = tokio::spawn(call);
        for _ in 0..random.usize(..4) {
            yield_now().await;
        }
        task.abort();
        match task.await {
            Ok(()) => false,
            Err(error) if error.is_cancelled() => true,
            Err(error) => panic!("{error}"),
        }
    }

    /// Many callers make random calls, and each call is cancelled at a random time. Returns how many had not ended by
    /// then.
    ///
    /// `abort_share` is the share of the calls that are aborted as tasks. The others are dropped.
    async fn cancel_calls(
        locks: &LockManager,
        held: &HeldKeys,
        abort_share: f64,
        seed: u64,
    ) -> usize {
        let cancelled = Arc::new(AtomicUsize::new(0));
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let (locks, held) = (locks.clone(), Arc::clone(held));
            let cancelled = Arc::clone(&cancelled);
            let mut random = fastrand::Rng::with_seed(seed * CALLERS + caller);
            callers.spawn(async move {
                for _ in 0..CALLS_PER_CALLER {
                    let call = random_call(locks.clone(), Arc::clone(&held), random.fork());
                    let was_running = if random.f64() < abort_share {
                        abort_at_random(call, &mut random).await
                    } else {
                        drop_at_random(call, &mut random).await
                    };
                    if was_running {
                        cancelled.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        while let Some(ended) = callers.join_next().await {
            ended.expect("no panic");
        }
        cancelled.load(Ordering::Relaxed)
    }

    fn no_held_keys() -> HeldKeys {
        Arc::new((0..40).map(|_| AtomicBool::new(false)).collect())
    }

    fn first_seed() -> u64 {
        std::env::var("LOCK_SEED").map_or(1, |seed| seed.parse().expect("a number"))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn cancelled_calls_leave_nothing_behind_on_servers() {
        let fleet = Fleet::start(5).behind_proxies();
        fleet.bootstrap().await;
        let builder = fleet.builder().node_timeout(NODE_TIMEOUT);
        let locks = builder.build().expect("a manager");
        ready(&locks).await;
        let held = no_held_keys();
        let mut total = 0;
        for (seed, (fault, modes)) in (first_seed()..).zip(network_faults()) {
            for (node, mode) in modes {
                fleet.proxies()[node].set(mode);
            }
            let started = Instant::now();
            let cancelled = cancel_calls(&locks, &held, 0.25, seed).await;
            let elapsed = started.elapsed();
            println!("{fault}, seed {seed}: {cancelled} calls cancelled in {elapsed:?}");
            fleet.assert_no_key_without_ttl();
            for proxy in fleet.proxies() {
                proxy.set(Mode::Pass);
            }
            fleet.assert_no_keys("r*").await;
            total += cancelled;
        }
        println!("{total} calls cancelled: {:?}", locks.stats());
        assert!(total >= 10_000, "only {total} calls were cancelled");
        assert_eq!(locks.stats().releases_abandoned, 0, "{:?}", locks.stats());

        eventually(DEADLINE, "each node has one connection", || {
            let mut open = fleet.proxies().iter().map(Proxy::open_connections);
            open.all(|connections| connections == 1)
        })
        .await;
        let site = TestNodes::Servers(fleet);
        site.idle(&locks, 0).await;
        // With this short timeout, the answer to a release may be late. So the servers have to show the release.
        let lease = locks.lock("r0").ttl(TTL).wait(DEADLINE).acquire().await;
        drop(lease.expect("the manager still works"));
        site.free(&site.manager().await, &["r0"]).await;
        assert_eq!(
            TestNodes::callers_tasks(),
            0,
            "a task is left on this runtime"
        );
    }

    /// With embedded nodes, all work runs on the threads of the callers. This includes the release of a dropped lease.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn cancelled_calls_leave_nothing_behind_on_embedded_nodes() {
        let site = TestNodes::embedded();
        let locks = site.manager().await;
        let held = no_held_keys();
        let mut total = 0;
        for seed in (first_seed()..).take(16) {
            total += cancel_calls(&locks, &held, 0.95, seed).await;
            let keys: Vec<_> = (0..held.len()).map(|key| format!("r{key}")).collect();
            let keys: Vec<_> = keys.iter().map(String::as_str).collect();
            site.free(&site.manager().await, &keys).await;
        }
        println!("{total} calls cancelled: {:?}", locks.stats());
        assert!(total >= 10_000, "only {total} calls were cancelled");
        drop(locks);
        eventually(DEADLINE, "no task is left", || {
            TestNodes::callers_tasks() == 0
        })
        .await;
    }
}
