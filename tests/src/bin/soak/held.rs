//! Holds a large number of locks at once: `scripts/soak --held N`.
//!
//! One manager runs N guarded functions on five servers, for two TTLs. Then a shutdown stops them all. No lock may be
//! lost, and no key may be left. Calls beyond the limit of the manager must be refused at once.

use crate::{NODES, Outcome};
use futures_util::poll;
use lock_runtime::{LockError, LockManager, LockManagerBuilder};
use lock_tests::{DEADLINE, Fleet, RedisServer, ready};
use std::future::pending;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The limit on the process's peak resident memory, in runs with up to 100,000 calls.
const MAX_MEMORY_MIB: usize = 250;

/// The same limit with `--pause`, during which failed renewals need more memory.
const MAX_MEMORY_WITH_PAUSE_MIB: usize = 320;

/// A manager's limit on held locks plus waiting calls, as documented in `docs/reference/errors.md`.
const MAX_CALLS: usize = 500_000;

/// The maximum number of calls that acquire their locks concurrently.
const MAX_CONCURRENT_STARTS: u32 = 1_000;

#[derive(Clone, Copy)]
pub(crate) struct Options {
    locks: usize,
    ttl: Duration,
    /// How long a majority of the servers is paused.
    pause: Duration,
    /// The number of additional calls that wait for the held locks.
    waiting: usize,
}

pub(crate) fn parse(arguments: &[String]) -> Option<Options> {
    let mut options = Options {
        locks: 0,
        ttl: Duration::from_secs(30),
        pause: Duration::ZERO,
        waiting: 0,
    };
    for option in arguments.chunks(2) {
        let [name, value] = option else { return None };
        let seconds = || value.parse().ok().map(Duration::from_secs);
        match name.as_str() {
            "--held" => options.locks = value.parse().ok()?,
            "--ttl" => options.ttl = seconds()?,
            "--pause" => options.pause = seconds()?,
            "--waiting" => options.waiting = value.parse().ok()?,
            _ => return None,
        }
    }
    (options.locks > 0).then_some(options)
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn hold(options: Options) -> Outcome {
    let fleet = Fleet::start(NODES);
    fleet.bootstrap().await;
    // Use the default `node_timeout`, rather than the longer one that `Fleet::builder` sets.
    let urls = fleet.urls().into_iter();
    let builder = urls.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
    let locks = builder.build().expect("the configuration is valid");
    ready(&locks).await;

    start_functions(&locks, options).await;
    let held = locks.stats().acquired;
    let (_waiting, refused) = start_waiting(&locks, options).await;
    if !options.pause.is_zero() {
        // Pause the servers shortly before the renewals are due.
        sleep(options.ttl / 4).await;
        let majority = &fleet.servers()[..=NODES / 2];
        majority.iter().for_each(RedisServer::pause);
        sleep(options.pause).await;
        majority.iter().for_each(RedisServer::resume);
    }
    sleep(options.ttl * 2).await;

    let began = Instant::now();
    let Ok(report) = timeout(DEADLINE * 3, locks.shutdown(Duration::ZERO)).await else {
        return Outcome {
            problems: vec!["the shutdown does not return".to_owned()],
            result: format!("held={held}"),
        };
    };
    let shutdown_ms = began.elapsed().as_millis();
    let keys = |server: &RedisServer| server.keys("held:*").len();
    let leaked: usize = fleet.servers().iter().map(keys).sum();
    let lost = locks.stats().lost;
    let left = report.left;
    let mib = peak_mib();
    let calls = options.locks + options.waiting;
    let max_mib = if options.pause.is_zero() {
        MAX_MEMORY_MIB
    } else {
        MAX_MEMORY_WITH_PAUSE_MIB
    };
    let checks = [
        (
            usize::try_from(held) == Ok(options.locks),
            "some calls did not get their lock",
        ),
        (lost == 0, "locks were lost"),
        (left == 0 && leaked == 0, "locks were not released"),
        (
            refused == calls.saturating_sub(MAX_CALLS),
            "the limit is not the documented one",
        ),
        (calls > 100_000 || mib < max_mib, "too much memory was used"),
    ];
    let failed = checks.into_iter().filter(|(holds, _)| !holds);
    Outcome {
        problems: failed.map(|(_, problem)| problem.to_owned()).collect(),
        result: format!(
            "held={held} refused={refused} lost={lost} left={left} leaked_keys={leaked} peak_mib={mib} shutdown_ms={shutdown_ms}"
        ),
    }
}

/// Spawns one guarded function per lock, and returns once each has started or failed to get its lock. All calls wait
/// until the same deadline.
async fn start_functions(locks: &LockManager, options: Options) {
    let starting = Arc::new(Semaphore::new(MAX_CONCURRENT_STARTS as usize));
    let began = Instant::now();
    for number in 0..options.locks {
        let permit = Arc::clone(&starting).acquire_owned().await;
        let request = locks.lock(format!("held:{number}")).ttl(options.ttl);
        let wait = (2 * DEADLINE).saturating_sub(began.elapsed());
        tokio::spawn(request.wait(wait).run(|_| {
            drop(permit);
            pending::<()>()
        }));
    }
    drop(starting.acquire_many(MAX_CONCURRENT_STARTS).await);
}

/// Starts the additional calls for the held locks. Returns the waiting calls, and the number that were rejected
/// immediately with `Overloaded`.
async fn start_waiting(locks: &LockManager, options: Options) -> (Vec<impl Future>, usize) {
    let mut waiting = Vec::new();
    let mut refused = 0;
    for number in 0..options.waiting {
        let request = locks.lock(format!("held:{}", number % options.locks));
        let mut call = Box::pin(request.ttl(options.ttl).wait_forever().acquire());
        match poll!(&mut call) {
            Poll::Ready(Err(LockError::Overloaded { .. })) => refused += 1,
            _ => waiting.push(call),
        }
    }
    (waiting, refused)
}

/// Returns the peak resident memory of this process, in MiB.
fn peak_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok());
    kib.expect("the kernel reports it") / 1024
}
