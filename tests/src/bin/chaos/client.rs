//! A client process. It uses several locks at a time, and records what it does with them.

use crate::analysis::lease_note;
use crate::settings::{FAULT_FREE_BODY_TIME, KEYS, MAX_TTL, NODE_TIMEOUT, SHORTEST_TTL, Workload};
use futures_util::future::join_all;
use lock_runtime::{Lease, LockError, LockManager, LockRequest, distributed_lock};
use lock_tests::Recorder;
use lock_tests::recorder::Inside;
use rustix::time::{ClockId, clock_gettime};
use std::io::BufRead;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, SystemTime};

/// The number of concurrent calls per client when the workload uses locks.
const CONCURRENT_CALLS: usize = 6;

/// The number of concurrent calls per client when the workload uses permits.
const CONCURRENT_PERMIT_CALLS: usize = 8;

/// The interval between two steps of a body, in workloads with faults.
const STEP_INTERVAL: Duration = Duration::from_millis(15);

/// Set when standard input is closed, which tells the client to stop.
static INPUT_ENDED: AtomicBool = AtomicBool::new(false);

struct Client {
    name: String,
    record: Recorder,
    locks: LockManager,
    entries: AtomicU32,
    workload: Workload,
    /// Whether `run` and the attribute return before their release is confirmed.
    is_background: bool,
}

/// Uses locks until standard input ends. `clock_offset` is how many milliseconds the wall clock is ahead.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(
    name: &str,
    record: &str,
    clock_offset: i64,
    workload: Workload,
    is_background: bool,
) {
    let nodes = std::env::var("LOCK_NODES").expect("LOCK_NODES lists the nodes");
    let locks = LockManager::builder()
        .prefix("")
        .nodes(&nodes)
        .max_ttl(MAX_TTL)
        .node_timeout(NODE_TIMEOUT)
        .wall_clock(move || wall_clock(clock_offset))
        .build()
        .expect("LOCK_NODES lists the nodes");
    std::thread::spawn(|| {
        std::io::stdin().lock().lines().for_each(drop);
        INPUT_ENDED.store(true, Ordering::SeqCst);
    });
    let client = Client {
        name: name.to_owned(),
        record: Recorder::open(record),
        locks,
        entries: AtomicU32::new(0),
        workload,
        is_background,
    };
    let calls = workload
        .permits()
        .map_or(CONCURRENT_CALLS, |_| CONCURRENT_PERMIT_CALLS);
    join_all((0..calls).map(|_| client.use_locks())).await;
    let shutdown = client.locks.shutdown(Duration::ZERO).await;
    assert_eq!(shutdown.stopped, 0, "all calls had ended");
}

impl Client {
    fn lock(&self, key: &'static str) -> LockRequest {
        let request = self.locks.lock(key);
        if self.is_background {
            request.release_in_background()
        } else {
            request
        }
    }

    async fn use_locks(&self) {
        while !INPUT_ENDED.load(Ordering::SeqCst) {
            let result = match self.workload.permits() {
                None => self.use_lock().await,
                Some(permits) => self.use_permit(permits).await,
            };
            match result {
                Ok(())
                | Err(
                    LockError::Busy { .. } | LockError::NoQuorum { .. } | LockError::Lost { .. },
                ) => {}
                Err(error) => panic!("{}: {error}", self.name),
            }
        }
    }

    /// Works under a random lock, taken in one of three ways: with `run`, with the attribute, or with `acquire`.
    async fn use_lock(&self) -> Result<(), LockError> {
        let key = KEYS[fastrand::usize(..KEYS.len())];
        let wait = Duration::from_millis(fastrand::u64(..2000));
        let work_time = random_work_time();
        let request = self.lock(key).fenced(true).wait(wait);
        let ttl = random_ttl();
        match fastrand::u8(..3) {
            0 => {
                request
                    .ttl(ttl)
                    .run(|lease| async move { self.work(key, &lease, work_time).await })
                    .await
            }
            1 => {
                let body = async |lease: &Lease| self.work(key, lease, work_time).await;
                if self.is_background {
                    guarded_in_background(&self.locks, key, wait, body).await
                } else {
                    guarded(&self.locks, key, wait, body).await
                }
            }
            _ => {
                let lease = request.ttl(ttl).acquire().await?;
                self.work(key, &lease, work_time).await;
                if fastrand::bool() {
                    // If the release is not confirmed, the lock expires with its TTL.
                    lease.release().await.ok();
                }
                Ok(())
            }
        }
    }

    /// Works under a permit, taken with `run` or `acquire`. Each permit is recorded as if it were a separate lock.
    async fn use_permit(&self, permits: u16) -> Result<(), LockError> {
        let request = self.lock(KEYS[0]).permits(permits);
        let work = async |lease: &Lease, time| {
            self.work(&format!("permit-{}", lease.permit()), lease, time)
                .await;
        };
        if !self.workload.has_faults() {
            let request = request.ttl(MAX_TTL).wait(Duration::from_secs(30));
            return request
                .run(|lease| async move { work(&lease, FAULT_FREE_BODY_TIME).await })
                .await;
        }
        let request = request
            .ttl(random_ttl())
            .wait(Duration::from_millis(fastrand::u64(..2000)));
        if fastrand::bool() {
            return request
                .run(|lease| async move { work(&lease, random_work_time()).await })
                .await;
        }
        work(&request.acquire().await?, random_work_time()).await;
        Ok(())
    }

    /// Records steps until `work_time` has passed or the lease is lost. Checks the lease before each step, as `run` and
    /// the attribute do before each poll of the body.
    async fn work(&self, key: &str, lease: &Lease, work_time: Duration) {
        // A permit has no fencing token, so its holders are ordered by a timestamp taken while the lease is valid.
        let order = match self.workload {
            Workload::Locks => u128::from(lease.fence().unwrap_or(0)),
            _ => monotonic().as_nanos(),
        };
        if lease.is_lost() {
            return;
        }
        let number = self.entries.fetch_add(1, Ordering::SeqCst);
        let owner = format!("{}#{number}@{order}", self.name);
        let inside = self.record.enter(key, &owner);
        tokio::task::yield_now().await;
        let start = tokio::time::Instant::now();
        let interval = if self.workload.has_faults() {
            STEP_INTERVAL
        } else {
            FAULT_FREE_BODY_TIME
        };
        while !lease.is_lost() {
            step(&inside, lease);
            if start.elapsed() >= work_time {
                break;
            }
            tokio::time::sleep(interval).await;
        }
    }
}

#[distributed_lock(key = "{key}", ttl = "800ms", wait = wait, fenced = true, lease = lease, manager = locks)]
async fn guarded(
    locks: &LockManager,
    key: &str,
    wait: Duration,
    body: impl AsyncFnOnce(&Lease),
) -> Result<(), LockError> {
    body(lease).await;
    Ok(())
}

#[distributed_lock(key = "{key}", ttl = "800ms", wait = wait, fenced = true, lease = lease, manager = locks, release = background)]
async fn guarded_in_background(
    locks: &LockManager,
    key: &str,
    wait: Duration,
    body: impl AsyncFnOnce(&Lease),
) -> Result<(), LockError> {
    body(lease).await;
    Ok(())
}

/// Records a step with the lease's expiry. The clock is read before the remaining time, so the recorded expiry is never
/// later than the real one.
fn step(inside: &Inside, lease: &Lease) {
    let now = monotonic();
    inside.step(&lease_note(now + lease.remaining()));
}

fn monotonic() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    Duration::new(
        u64::try_from(now.tv_sec).expect("the clock counts from the start of the machine"),
        u32::try_from(now.tv_nsec).expect("less than a second"),
    )
}

/// Picks a random TTL. It is `MAX_TTL` half of the time, because a handover requires two calls with the same TTL.
fn random_ttl() -> Duration {
    if fastrand::bool() {
        MAX_TTL
    } else {
        MAX_TTL.mul_f64(fastrand::f64()).max(SHORTEST_TTL)
    }
}

/// Picks a random duration for a body. Most are short, so that locks are handed over, and some are long enough to need
/// several renewals.
fn random_work_time() -> Duration {
    let longest = match fastrand::u8(..10) {
        0..4 => 5,
        4..6 => 40,
        6..9 => 600,
        _ => 4000,
    };
    Duration::from_millis(fastrand::u64(..longest))
}

fn wall_clock(offset: i64) -> SystemTime {
    let distance = Duration::from_millis(offset.unsigned_abs());
    if offset < 0 {
        SystemTime::now() - distance
    } else {
        SystemTime::now() + distance
    }
}
