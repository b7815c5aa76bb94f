//! The cost of a `tracing` subscriber and a metrics recorder. `docs/design/benchmarks.md` shows the results.
//!
//! Run it with `cargo bench --package lock-benches --bench telemetry --features metrics`.
//!
//! To count instructions, run `valgrind --tool=callgrind PROGRAM count TELEMETRY CALLS` with two different numbers of
//! calls. The difference is the cost of the additional calls. `TELEMETRY` is `none`, `tracing`, `metrics` or `both`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lock_benches::figures::{percentile, rate, time};
use lock_benches::machine::processor_time;
use lock_benches::results::{in_turns, print_table};
use lock_benches::servers;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::processes::Peer;
use tracing_subscriber::fmt;

const NODES: usize = 5;
const ROUNDS: usize = 21;
const TASKS: u32 = 64;
const CALLS: u32 = 300;

const TELEMETRY: &[(&str, usize)] = if cfg!(feature = "metrics") {
    &[
        ("none", ROUNDS),
        ("tracing", ROUNDS),
        ("metrics", ROUNDS),
        ("both", ROUNDS),
    ]
} else {
    &[("none", ROUNDS), ("tracing", ROUNDS)]
};

/// Installs the subscriber and the recorder. They stay until the process ends.
fn install(telemetry: &str) {
    let is_known = TELEMETRY.iter().any(|(name, _)| *name == telemetry);
    assert!(is_known, "unknown without the feature metrics: {telemetry}");
    if matches!(telemetry, "tracing" | "both") {
        // The same settings as in production, but the output is dropped.
        let subscriber = fmt()
            .with_max_level(tracing::Level::INFO)
            .with_span_events(fmt::format::FmtSpan::CLOSE)
            .with_writer(std::io::sink)
            .finish();
        let installed = tracing::subscriber::set_global_default(subscriber);
        installed.expect("there is already a subscriber");
    }
    #[cfg(feature = "metrics")]
    if matches!(telemetry, "metrics" | "both") {
        use metrics_exporter_prometheus::PrometheusBuilder;
        let buckets = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0];
        let builder = PrometheusBuilder::new().set_buckets(&buckets);
        let recorder = builder.expect("the buckets are invalid").install_recorder();
        recorder.expect("there is already a recorder");
    }
}

#[distributed_lock(key = "order:{id}", ttl = "30s", name = "pay", manager = locks)]
async fn pay(locks: &LockManager, id: u32) -> Result<u32, LockError> {
    Ok(id)
}

async fn call(locks: &LockManager, ids: Range<u32>) -> Vec<Duration> {
    let mut times = Vec::new();
    for id in ids {
        let started = Instant::now();
        pay(locks, id).await.expect("the lock is free");
        times.push(started.elapsed());
    }
    times
}

/// Runs a child process. For each line of input, it makes [`CALLS`] calls, and prints the median time and the processor
/// time. The third number is the rate of [`TASKS`] calls at a time.
async fn run_child(telemetry: &str, nodes: &str) {
    install(telemetry);
    let locks = LockManager::builder().prefix("").nodes(nodes);
    let locks = locks.node_timeout(Duration::from_secs(5)).build();
    let locks = locks.expect("the settings are invalid");
    lock_tests::ready(&locks).await;
    for _ in std::io::stdin().lines() {
        let cpu = processor_time();
        let times = call(&locks, 0..CALLS).await;
        let cpu = processor_time().saturating_sub(cpu) / CALLS;
        let started = Instant::now();
        join_all((0..TASKS).map(|task| call(&locks, task * TASKS..(task + 1) * TASKS))).await;
        let rate = f64::from(TASKS * TASKS) / started.elapsed().as_secs_f64();
        println!("{} {} {rate}", percentile(&times, 50), cpu.as_secs_f64());
    }
}

async fn compare() {
    let fleet = servers::start(NODES).await;
    let start = |&(telemetry, _): &(&'static str, usize)| {
        let program = std::env::current_exe().expect("the path of this program is unknown");
        let mut command = Command::new(program);
        command.args(["child", telemetry, &fleet.lock_nodes()]);
        (telemetry, Peer::start(command))
    };
    let mut children: BTreeMap<&str, Peer> = TELEMETRY.iter().map(start).collect();
    let mut measure = async |telemetry: &str| {
        let child = children.get_mut(telemetry).expect("it was started");
        child.write_line("start");
        let line = child.line().await;
        let numbers: Vec<f64> = line.split(' ').flat_map(str::parse).collect();
        <[f64; 3]>::try_from(numbers).expect("three numbers are expected")
    };
    for (telemetry, _) in TELEMETRY {
        // The first calls are slower.
        measure(telemetry).await;
    }
    let results = in_turns(TELEMETRY, async |telemetry, _| measure(telemetry).await).await;
    let title = if cfg!(feature = "metrics") {
        "telemetry, with the feature metrics"
    } else {
        "telemetry, without the feature metrics"
    };
    print_table(
        title,
        &results,
        &[
            ("median call", &|result| {
                time(result.median(|[median, ..]| *median))
            }),
            ("client CPU", &|result| {
                time(result.median(|[_, cpu, _]| *cpu))
            }),
            ("64 calls at a time", &|result| {
                rate(result.median(|[.., rate]| *rate))
            }),
        ],
    );
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["child", telemetry, nodes] => run_child(telemetry, nodes).await,
        ["count", telemetry, calls] => {
            install(telemetry);
            let calls = calls.parse().expect("not a number");
            drop(call(&LockManager::in_memory(), 0..calls).await);
        }
        _ => compare().await,
    }
}
