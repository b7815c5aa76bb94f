//! Many tasks use the same locks while slots move and primaries are replaced.

use crate::servers::cluster::TTL;
use lock_runtime::LockManager;
use lock_tests::{Cluster, DEADLINE, Recorder, dropped_after, eventually};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};

/// Long, because the machine may be busy.
const LONG: Duration = Duration::from_secs(90);

/// Short, so that the locks are renewed while they are held. Long, so that a busy machine does not lose them.
const SHORT_TTL: Duration = Duration::from_secs(15);

/// Tasks that acquire random locks. They check that each lock has one holder, and that its fencing tokens grow.
struct Workload {
    keys: Vec<String>,
    fences: Vec<AtomicU64>,
    record: Recorder,
    acquired: AtomicU64,
    is_stopped: AtomicBool,
}

const MIN_ACQUIRED: u64 = 80;

impl Workload {
    fn new(keys: Vec<String>) -> Arc<Self> {
        Arc::new(Self {
            fences: keys.iter().map(|_| AtomicU64::new(0)).collect(),
            keys,
            record: Recorder::new(),
            acquired: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// Starts three tasks with each manager.
    async fn start(self: &Arc<Self>, cluster: &Cluster) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for (process, locks) in managers(cluster).await.into_iter().enumerate() {
            for task in 0..3 {
                let name = format!("{process}.{task}");
                tasks.spawn(Arc::clone(self).run(locks.clone(), name));
            }
        }
        tasks
    }

    async fn run(self: Arc<Self>, locks: LockManager, name: String) {
        let mut random = fastrand::Rng::new();
        while !self.is_stopped.load(Ordering::Relaxed) {
            let index = random.usize(..self.keys.len());
            let key = &*self.keys[index];
            let request = locks.lock(key).ttl(SHORT_TTL).wait(LONG).fenced(true);
            let lease = request.acquire().await;
            let lease = lease.unwrap_or_else(|error| panic!("{name}: {error}"));
            let inside = self.record.enter(key, &name);
            let before =
                self.fences[index].swap(lease.fence().expect("it is fenced"), Ordering::SeqCst);
            assert!(
                before < lease.fence().expect("it is fenced"),
                "{key}: {} after {before}",
                lease.fence().expect("it is fenced")
            );
            match random.u8(..100) {
                0 => sleep(SHORT_TTL / 3).await,
                1..20 => drop(lease.extend().await),
                20..50 => sleep(Duration::from_millis(random.u64(..5))).await,
                _ => {}
            }
            assert!(!lease.is_lost(), "{name}: {key} was lost");
            drop(inside);
            lease.release().await.expect("held");
            self.acquired.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn has_acquired_enough(&self) -> bool {
        self.acquired.load(Ordering::Relaxed) >= MIN_ACQUIRED
    }

    /// Waits until some more locks were acquired.
    async fn assert_progress(&self) {
        let before = self.acquired.load(Ordering::Relaxed);
        eventually(LONG, "locks are acquired", || {
            self.acquired.load(Ordering::Relaxed) >= before + MIN_ACQUIRED / 4
        })
        .await;
    }

    async fn stop(&self, mut tasks: JoinSet<()>) {
        self.is_stopped.store(true, Ordering::Relaxed);
        while let Some(task) = tasks.join_next().await {
            task.expect("no panic");
        }
        for key in &self.keys {
            self.record.assert_exclusive(key);
        }
    }
}

async fn managers(cluster: &Cluster) -> [LockManager; 3] {
    [
        cluster.manager().await,
        cluster.manager().await,
        cluster.manager().await,
    ]
}

/// Moves a slot to the next server, with a pause after each step.
async fn move_slot(cluster: &Cluster, slot: u16) {
    let from = cluster.owner(slot);
    let next = cluster.servers().iter().cycle();
    let mut next = next.skip_while(|server| server.name() != from.name());
    let to = next.nth(1).expect("another server");
    let pause = async |_| sleep(Duration::from_millis(20)).await;
    cluster.reshard(slot, from, to, pause).await;
    sleep(Duration::from_millis(100)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_stay_exclusive_while_their_slot_moves() {
    let cluster = Cluster::start().await;
    let slot = cluster.slot("{slot}");
    let keys = (0..3).map(|number| format!("{{slot}}{number}"));
    let workload = Workload::new(keys.collect());
    let tasks = workload.start(&cluster).await;
    let moves = async {
        let mut moves = 0;
        while moves < 10 || !workload.has_acquired_enough() {
            move_slot(&cluster, slot).await;
            moves += 1;
        }
    };
    timeout(LONG, moves)
        .await
        .expect("enough locks were acquired in time");
    workload.stop(tasks).await;
    cluster.assert_no_keys("{slot}?").await;
    cluster.assert_no_waiters().await;
}

/// `CLUSTER FAILOVER` loses no data, even under load. Here, it replaces every primary by its replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_stay_exclusive_during_manual_failovers() {
    let cluster = Cluster::options().replicas(1).start().await;
    let keys = cluster.key_on_each("k");
    let slots: Vec<_> = keys.iter().map(|key| cluster.slot(key)).collect();
    let workload = Workload::new(keys);
    let tasks = workload.start(&cluster).await;
    let failovers = async {
        for (slot, replica) in slots.into_iter().zip(&cluster.servers()[3..]) {
            workload.assert_progress().await;
            cluster.exchange(slot, replica).await;
        }
        workload.assert_progress().await;
    };
    timeout(LONG * 2, failovers)
        .await
        .expect("enough locks were acquired in time");
    workload.stop(tasks).await;
    cluster.assert_no_keys("k?").await;
    cluster.assert_no_waiters().await;
}

/// Uses a lock, and cancels the call after a random time or number of polls. Returns whether it was cancelled before
/// its end.
async fn cancel_a_call(locks: &LockManager, random: &mut fastrand::Rng) -> bool {
    let key = format!("{{slot}}{}", random.u8(..6));
    let request = locks.lock(key).ttl(TTL).wait(DEADLINE);
    let request = request.fenced(random.bool());
    let call = async {
        let lease = request.acquire().await.expect("free in the end");
        drop(lease.extend().await);
        drop(lease.release().await);
    };
    if random.bool() {
        dropped_after(random.usize(..6), call).await.is_none()
    } else {
        let limit = Duration::from_micros(random.u64(..4_000));
        timeout(limit, call).await.is_err()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_leave_no_keys_while_their_slot_moves() {
    let cluster = Cluster::start().await;
    let slot = cluster.slot("{slot}");
    let is_stopped = Arc::new(AtomicBool::new(false));
    let cancelled = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for locks in managers(&cluster).await {
        for _ in 0..8 {
            let (locks, is_stopped) = (locks.clone(), Arc::clone(&is_stopped));
            let cancelled = Arc::clone(&cancelled);
            tasks.spawn(async move {
                let mut random = fastrand::Rng::new();
                while !is_stopped.load(Ordering::Relaxed) {
                    let was_cancelled = cancel_a_call(&locks, &mut random).await;
                    cancelled.fetch_add(was_cancelled.into(), Ordering::Relaxed);
                    yield_now().await;
                }
            });
        }
    }
    let count = || cancelled.load(Ordering::Relaxed);
    // On a busy machine, fewer calls begin during each move.
    for _ in (0..200).take_while(|moves| *moves < 20 || count() <= 1000) {
        move_slot(&cluster, slot).await;
    }
    is_stopped.store(true, Ordering::Relaxed);
    tasks.join_all().await;
    assert!(count() > 1000, "only {} calls were cancelled", count());
    cluster.assert_no_keys("{slot}?").await;
    cluster.assert_no_waiters().await;
}
