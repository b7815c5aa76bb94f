//! The soak workload: each key is locked in one of many ways, while other callers wait for a busy key.

use lock_runtime::{
    Lease, LockError, LockManager, LockManagerBuilder, LockRequest, distributed_lock,
};
use lock_tests::{DEADLINE, Fleet, dropped_after};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

/// The lock TTL, which is long enough that a leaked key is counted before it expires.
const TTL: Duration = Duration::from_mins(1);

/// The number of tasks that use keys.
const WORKERS: usize = 32;

/// The number of tasks that wait for the busy key during the whole run.
const WAITERS: usize = 16;

/// The contended key that the waiting tasks request. Like [`STEADY`], it is locked throughout the run.
const BUSY: &str = "busy";
const STEADY: &str = "steady";
pub(crate) const HELD_KEYS: [&str; 3] = [BUSY, STEADY, "{busy}:lock-waits"];

/// With `--leak`, one in this many keys causes a leak.
const KEYS_PER_LEAK: usize = 100;

/// The maximum number of failures that are printed.
const MAX_PRINTED_FAILURES: usize = 5;

/// The resource that `--leak` deliberately leaks, to test that the program detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leak {
    Leases,
    Memory,
    Managers,
    Waiters,
}

impl Leak {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            "leases" => Some(Self::Leases),
            "memory" => Some(Self::Memory),
            "managers" => Some(Self::Managers),
            "waiters" => Some(Self::Waiters),
            _ => None,
        }
    }
}

/// The held locks, and the tasks that wait for one of them.
pub(crate) struct Waiters {
    tasks: JoinSet<()>,
    leases: Vec<Lease>,
}

impl Waiters {
    /// Stops the tasks and releases the locks. Returns whether all tasks were still waiting.
    ///
    /// The tasks must stop first, or one of them would acquire the released lock.
    pub(crate) async fn stop(mut self) -> bool {
        self.tasks.abort_all();
        let mut were_waiting = true;
        while let Some(ended) = self.tasks.join_next().await {
            were_waiting &= ended.is_err_and(|error| error.is_cancelled());
        }
        drop(self.leases);
        were_waiting
    }
}

/// The managers of two replicas of a service.
pub(crate) struct Workload {
    pub(crate) managers: [LockManager; 2],
    urls: Vec<String>,
    leak: Option<Leak>,
    /// The number of calls that failed unexpectedly.
    pub(crate) failures: AtomicUsize,
}

impl Workload {
    pub(crate) fn new(fleet: &Fleet, leak: Option<Leak>) -> Self {
        Self {
            managers: [fleet.manager(), fleet.manager()],
            urls: fleet.urls(),
            leak,
            failures: AtomicUsize::new(0),
        }
    }

    fn first_manager(&self) -> &LockManager {
        &self.managers[0]
    }

    fn second_manager(&self) -> &LockManager {
        &self.managers[1]
    }

    /// Holds a lock in each manager, and starts the tasks that wait for one of them.
    pub(crate) async fn start_waiters(&self) -> Waiters {
        let [first_manager, second_manager] = &self.managers;
        let mut leases = Vec::new();
        for (locks, key) in [(first_manager, STEADY), (second_manager, BUSY)] {
            let lease = locks.lock(key).ttl(TTL).wait(DEADLINE).acquire().await;
            leases.push(lease.expect("the lock is free"));
        }
        let mut tasks = JoinSet::new();
        for _ in 0..WAITERS {
            let request = first_manager.lock(BUSY).ttl(TTL).wait_forever();
            tasks.spawn(async move {
                let lease = request.acquire().await;
                panic!("a lock that is held was acquired: {lease:?}");
            });
        }
        Waiters { tasks, leases }
    }

    pub(crate) fn acquisitions(&self) -> u64 {
        self.managers
            .iter()
            .map(|locks| locks.stats().acquired)
            .sum()
    }

    /// Uses each of these keys once.
    pub(crate) async fn use_keys(self: &Arc<Self>, keys: Range<usize>) {
        let next = Arc::new(AtomicUsize::new(keys.start));
        let mut workers = JoinSet::new();
        for _ in 0..WORKERS {
            let workload = Arc::clone(self);
            let next = Arc::clone(&next);
            workers.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= keys.end {
                        return;
                    }
                    if let Err(error) = workload.use_key(number).await
                        && workload.failures.fetch_add(1, Ordering::Relaxed) < MAX_PRINTED_FAILURES
                    {
                        println!("failure: {error}");
                    }
                    if number.is_multiple_of(KEYS_PER_LEAK) {
                        workload.leak(number).await;
                    }
                }
            });
        }
        while let Some(ended) = workers.join_next().await {
            ended.expect("no worker panics");
        }
    }

    async fn use_key(&self, number: usize) -> Result<(), LockError> {
        let key = format!("order:{number}");
        let lock = |locks: &LockManager| locks.lock(&key).ttl(TTL);
        let (request, rival) = (lock(self.first_manager()), lock(self.second_manager()));
        match number % 13 {
            0 => release(request.acquire().await?).await,
            1 => drop(request.acquire().await?),
            2 => request.run(|_| tokio::task::yield_now()).await?,
            3 => release(request.fenced(true).acquire().await?).await,
            4 => guarded(self.first_manager(), &key).await?,
            5 => {
                let keys = ["a", "b", "c"].map(|part| format!("{key}:{part}"));
                let all = self
                    .first_manager()
                    .lock_all(&keys)
                    .ttl(TTL)
                    .fenced(number.is_multiple_of(2));
                release(all.acquire().await?).await;
            }
            6 => {
                let polls = fastrand::usize(..6);
                dropped_after(polls, request.run(|_| tokio::task::yield_now())).await;
            }
            7 => {
                let max_wait = Duration::from_micros(fastrand::u64(..5_000));
                let call = request.fenced(true).run(|_| tokio::task::yield_now());
                tokio::time::timeout(max_wait, call).await.ok();
            }
            8 => {
                let lease = request.acquire().await?;
                let (next, ()) = tokio::join!(rival.wait(DEADLINE).acquire(), async {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                    release(lease).await;
                });
                release(next?).await;
            }
            9 => {
                let lease = request.acquire().await?;
                expect_busy(rival).await?;
                expect_busy(lock(self.second_manager()).wait(Duration::from_millis(10))).await?;
                release(lease).await;
            }
            10 => {
                let kept = request.hold_at_least(Duration::from_millis(20));
                kept.run(|_| tokio::task::yield_now()).await?;
            }
            11 => {
                let lease = request.acquire().await?;
                let max_wait = Duration::from_millis(fastrand::u64(..20));
                // Cancel two waits: one for the lock that is released below, and one for a lock that stays busy.
                let busy = self.first_manager().lock(BUSY).ttl(TTL);
                for request in [rival, busy] {
                    let waiting = request.wait_forever().acquire();
                    let waited = tokio::time::timeout(max_wait, waiting).await;
                    assert!(waited.is_err(), "a lock that is held was acquired");
                }
                release(lease).await;
            }
            _ => {
                let short = request.ttl(Duration::from_millis(200)).extend(false);
                short.acquire().await?.lost().await;
            }
        }
        Ok(())
    }

    async fn leak(&self, number: usize) {
        match self.leak {
            Some(Leak::Leases) => {
                let lease = self
                    .first_manager()
                    .lock(format!("leaked:{number}"))
                    .ttl(TTL)
                    .acquire()
                    .await;
                std::mem::forget(lease);
            }
            Some(Leak::Memory) => std::mem::forget(vec![0_u8; 8192]),
            Some(Leak::Managers) => {
                let nodes = self.urls.iter();
                let another =
                    nodes.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
                std::mem::forget(another.build());
            }
            Some(Leak::Waiters) => {
                // These callers join the existing queue for the key, so they add memory but no manager tasks.
                for _ in 0..50 {
                    tokio::spawn(
                        self.first_manager()
                            .lock(BUSY)
                            .ttl(TTL)
                            .wait_forever()
                            .acquire(),
                    );
                }
            }
            None => {}
        }
    }
}

#[distributed_lock(key = "{key}", ttl = "60s", wait = "1s", lease = lease, manager = locks)]
async fn guarded(locks: &LockManager, key: &str) -> Result<(), LockError> {
    assert!(!lease.is_lost(), "a body runs while its lock is held");
    Ok(())
}

/// Releases a lease and ignores errors. The manager retries an unconfirmed release in the background, and the next
/// measurement detects any key that remains.
async fn release(lease: Lease) {
    lease.release().await.ok();
}

/// Requests a lock that is held, expecting `Busy`. Returns any other error, and panics if the lock is acquired.
async fn expect_busy(request: LockRequest) -> Result<(), LockError> {
    match request.acquire().await {
        Err(error) if error.is_busy() => Ok(()),
        Err(error) => Err(error),
        Ok(lease) => panic!("a lock that is held was acquired: {lease:?}"),
    }
}
