//! Locks a large number of keys, and checks for leaks: `scripts/soak --keys N`.
//!
//! There are five servers, and two managers in this process, like two replicas of a service. Tasks use each key once,
//! in one of many ways. Some calls are cancelled, and some do not get their lock. During the whole run, other tasks
//! wait for a key that stays busy.
//!
//! After each tenth of the keys, the program waits until all other work has ended. Then it counts:
//!
//! - connections, open files, threads, the tasks of the managers, and the heap
//! - the scripts, the memory and the keys of the servers
//!
//! None of them may grow after the first tenth, except as [`resources`] allows. No key may be left, apart from voting
//! records, fencing tokens and the keys of the two locks that are held throughout. After the managers were dropped,
//! their connections, files and threads must be gone.
//!
//! `--leak leases`, `memory`, `managers` or `waiters` causes a deliberate leak, and the run is then expected to fail.
//!
//! With `--held`, the program holds many locks at the same time instead. See [`held`].

mod held;
mod resources;
mod workload;

use lock_tests::allocator::Counted;
use lock_tests::{DEADLINE, Fleet};
use resources::Resources;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use workload::{Leak, Workload};

#[global_allocator]
static HEAP: Counted = Counted;

const USAGE: &str = "\
usage: scripts/soak [--keys N] [--seconds N]
       scripts/soak --held N [--ttl SECONDS] [--pause SECONDS] [--waiting N]

Uses N keys (default 100000), and more keys until N seconds (default 0) have passed. The last line is
    keys=N acquisitions=N failures=N connections=N descriptors=N threads=N tasks=N live_bytes=N buffer_bytes=N scripts=N server_bytes=N leaked_keys=N

The exit status is 1 if something has grown since the first tenth of the keys. The lines before the last one show it.

With --held, it holds N locks at once for two TTLs (default 30 seconds), and then shuts down. With --pause, three of the
five servers are paused meanwhile. With --waiting, more calls wait for these locks. The last line is
    held=N refused=N lost=N left=N leaked_keys=N peak_mib=N shutdown_ms=N

The exit status is 1 if a lock was not acquired, was lost or is left, or if up to 100000 calls need 250 MiB
(320 MiB with --pause).";

const NODES: usize = 5;

/// The number of batches into which the keys are divided. Resources are measured after each batch.
const BATCHES: usize = 10;

/// The number of keys that are used before the baseline is measured.
const WARM_UP_KEYS: usize = 500;

/// The percentage of calls that may fail, because servers can be slow on a busy machine. More failures invalidate the
/// run.
const MAX_FAILURE_PERCENT: usize = 5;

#[derive(Clone, Copy)]
struct Options {
    keys: usize,
    time: Duration,
    leak: Option<Leak>,
}

impl Options {
    /// Returns how long a measurement waits for resources to be freed. With `--leak` they never are, so the wait is
    /// short.
    fn max_wait(&self) -> Duration {
        self.leak.map_or(DEADLINE, |_| Duration::from_secs(2))
    }
}

#[derive(Clone, Copy)]
enum Run {
    Keys(Options),
    Held(held::Options),
}

fn main() -> ExitCode {
    lock_tests::program::run(USAGE, parse, report)
}

fn report(run: Run) -> ExitCode {
    let Outcome { problems, result } = match run {
        Run::Keys(options) => soak(options),
        Run::Held(options) => held::hold(options),
    };
    for problem in &problems {
        println!("{problem}");
    }
    println!("{result}");
    if problems.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn parse(arguments: &[String]) -> Option<Run> {
    let keys = parse_keys(arguments).map(Run::Keys);
    keys.or_else(|| held::parse(arguments).map(Run::Held))
}

fn parse_keys(arguments: &[String]) -> Option<Options> {
    let mut options = Options {
        keys: 100_000,
        time: Duration::ZERO,
        leak: None,
    };
    for option in arguments.chunks(2) {
        let [name, value] = option else { return None };
        match name.as_str() {
            "--keys" => options.keys = value.parse().ok().filter(|&keys| keys >= BATCHES)?,
            "--seconds" => options.time = Duration::from_secs(value.parse().ok()?),
            "--leak" => options.leak = Some(Leak::parse(value)?),
            _ => return None,
        }
    }
    Some(options)
}

/// The problems that a run found, and the summary that it prints as its last line.
struct Outcome {
    problems: Vec<String>,
    result: String,
}

#[tokio::main(worker_threads = 2)]
async fn soak(options: Options) -> Outcome {
    let fleet = Fleet::start(NODES);
    fleet.bootstrap().await;
    // Warm up before measuring the baseline, because the first use of managers and servers allocates some resources
    // permanently.
    let max_wait = options.max_wait();
    Resources::measure(&fleet, &[], None, max_wait).await;
    let workload = Arc::new(Workload::new(&fleet, None));
    let waiting = workload.start_waiters().await;
    workload.use_keys(0..WARM_UP_KEYS).await;
    let were_waiting = waiting.stop().await;
    drop(workload);
    let before = Resources::measure(&fleet, &[], None, max_wait).await;
    println!("without managers: {before}");

    let workload = Arc::new(Workload::new(&fleet, options.leak));
    let waiters = workload.start_waiters().await;
    let start = Instant::now();
    let batch_size = options.keys / BATCHES;
    let mut used = 0;
    let mut first: Option<Resources> = None;
    let (last, mut problems) = loop {
        workload.use_keys(used..used + batch_size).await;
        used += batch_size;
        let current =
            Resources::measure(&fleet, &workload.managers, first.as_ref(), max_wait).await;
        println!(
            "after {} s: keys={used} {current}",
            start.elapsed().as_secs()
        );
        let problems = current.grown_since(first.get_or_insert(current));
        // Stop as soon as a resource has grown, because the remaining batches would show nothing new.
        if !problems.is_empty() || used >= batch_size * BATCHES && start.elapsed() >= options.time {
            break (current, problems);
        }
    };
    let acquisitions = workload.acquisitions();
    let failures = workload.failures.load(Ordering::Relaxed);
    if failures * 100 > used * MAX_FAILURE_PERCENT {
        problems.push(format!("void: {failures} of {used} calls failed"));
    }
    if !(waiters.stop().await && were_waiting) {
        problems.push("void: a task that waits for a key that is held has ended".to_owned());
    }

    drop(workload);
    // Expect a return to the baseline, except that the servers keep their cached scripts and the memory for them.
    let baseline = Resources {
        scripts: last.scripts,
        server_bytes: last.server_bytes,
        ..before
    };
    let rest = Resources::measure(&fleet, &[], Some(&baseline), max_wait).await;
    println!("without managers: {rest}");
    let left = rest.grown_since(&baseline).into_iter();
    problems.extend(left.map(|problem| format!("without managers, {problem}")));
    Outcome {
        problems,
        result: format!("keys={used} acquisitions={acquisitions} failures={failures} {last}"),
    }
}
