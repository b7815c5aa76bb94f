//! `repeat` delays a job that kills its process. The library's unit tests have the rules of that delay.

use lock_runtime::admin::RunOutcome;
use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Fleet, Mode, eventually, logs};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

const KEY: &str = "{job}:lock-runs";
const IS_FIXED: &str = "LOCK_TEST_IS_FIXED";

/// The process of a replica. Once the job is fixed, its clock has skipped the longest delay.
async fn serve(is_fixed: bool) {
    let skipped = Duration::from_mins(24) * is_fixed.into();
    let locks = LockManagerBuilder::from_env().unwrap().prefix("");
    let locks = locks.wall_clock(move || SystemTime::now() + skipped);
    let locks = locks.build().unwrap();
    let job = locks.lock("job").ttl(Duration::from_secs(2));
    let job = job.every(Duration::from_hours(1));

    let body = async move |_| {
        if !is_fixed {
            let this = rustix::process::getpid();
            rustix::process::kill_process(this, rustix::process::Signal::KILL).unwrap();
        }
    };
    let call = move || {
        let call = job.clone().run(body);
        async {
            match call.await {
                Ok(()) => println!("outcome: succeeded"),
                Err(error) if error.is_not_due() => println!("outcome: not due"),
                Err(_) => {}
            }
        }
    };
    locks.repeat(call).await.unwrap();
}

fn replica(fleet: &Fleet, test: &str, is_fixed: bool) -> Peer {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--nocapture", test]);
    command.env(IS_FIXED, is_fixed.to_string());
    command.env("LOCK_NODES", fleet.lock_nodes());
    command.env("LOCK_NODE_TIMEOUT_MS", "5000");
    Peer::start(command)
}

/// Returns the outcome of the replica's first call that gets the lock, or `None` if it dies.
async fn outcome(mut replica: Peer) -> Option<String> {
    while let Some(line) = replica.next_line(4 * DEADLINE).await {
        if let Some((_, outcome)) = line.split_once("outcome: ") {
            return Some(outcome.to_owned());
        }
    }
    None
}

/// Restarts each of three replicas until it survives.
async fn three_replicas_die(nodes: usize, test: &str) {
    if let Ok(is_fixed) = std::env::var(IS_FIXED) {
        return serve(is_fixed == "true").await;
    }
    let fleet = Fleet::start(nodes);
    let operator = fleet.patient_manager().await;
    let deaths = AtomicUsize::new(0);
    let supervise = async || {
        while outcome(replica(&fleet, test, false)).await.is_none() {
            assert!(deaths.fetch_add(1, SeqCst) < 9, "nothing is delayed");
        }
    };
    tokio::join!(supervise(), supervise(), supervise());

    // On a busy machine, a run can lose its short lock before its body starts, which begins a new count.
    let runs = operator.inspect("job").await.unwrap().runs;
    let has_ended = |run: &&lock_runtime::admin::Run| run.duration.is_some();
    assert_eq!(runs.iter().take_while(|run| !has_ended(run)).count(), 3);
    let crashed = runs.iter().filter(|run| !has_ended(run)).count();
    assert_eq!(deaths.load(SeqCst), crashed, "{runs:?}");

    let _fixed = replica(&fleet, test, true);
    lock_tests::eventually_async(4 * DEADLINE, "the job succeeds", || async {
        let runs = operator.inspect("job").await.unwrap().runs;
        runs[0].outcome == RunOutcome::Succeeded
    })
    .await;
}

#[tokio::test]
async fn a_job_that_aborts_kills_three_replicas_on_one_node() {
    three_replicas_die(1, "kills_three_replicas_on_one_node").await;
}

#[tokio::test]
async fn a_job_that_aborts_kills_three_replicas_on_five_nodes() {
    three_replicas_die(5, "kills_three_replicas_on_five_nodes").await;
}

/// Repeats a frequent job until it has run five times.
async fn run_five_times(locks: &LockManager, body: impl Fn() + Send + Sync + 'static) {
    let job = locks.lock("job").ttl(super::TTL);
    let job = job.every(Duration::from_millis(100));
    let shared = Arc::new((body, AtomicUsize::new(0)));
    let in_job = shared.clone();
    tokio::spawn(locks.repeat(move || {
        let shared = in_job.clone();
        job.clone().run(async move |_| {
            shared.0();
            shared.1.fetch_add(1, SeqCst);
        })
    }));
    eventually(DEADLINE, "it runs", || shared.1.load(SeqCst) >= 5).await;
}

/// If each run waited for the silent node, five runs would take five timeouts.
#[tokio::test]
async fn the_body_waits_for_a_majority_to_store_its_start_but_not_for_a_silent_node() {
    logs::capture();
    let fleet = Arc::new(Fleet::start(3).behind_proxies());
    let locks = fleet.patient_manager().await;
    fleet.proxies()[0].set(Mode::Blackhole);
    fleet.proxies()[1].set(Mode::Delay {
        requests: Duration::from_millis(100),
        answers: Duration::ZERO,
    });

    let in_job = fleet.clone();
    run_five_times(&locks, move || {
        for server in &in_job.servers()[1..] {
            let runs = server.get(KEY).unwrap_or_default();
            assert!(runs.trim_end().ends_with("running"), "{runs}");
        }
    })
    .await;
    assert!(!logs::captured().contains("job failed"));
}

#[tokio::test]
async fn a_run_reads_the_runs_once_and_starts_if_it_cannot() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    server.command::<u8>(&["LPUSH", KEY, "another type"]);
    server.set_config("slowlog-max-len", "100000");
    server.set_config("slowlog-log-slower-than", "0");

    let runs = Arc::new(AtomicUsize::new(0));
    let in_job = runs.clone();
    run_five_times(&locks, move || _ = in_job.fetch_add(1, SeqCst)).await;
    locks.shutdown(DEADLINE).await;

    let commands: Vec<(u64, u64, u64, Vec<String>, String, String)> =
        server.command(&["SLOWLOG", "GET", "100000"]);
    let reads = commands.iter().filter(|it| it.3 == ["PTTL", KEY]);
    assert_eq!(reads.count(), runs.load(SeqCst));
}

#[tokio::test]
async fn only_after_two_crashes_does_an_inner_job_store_its_start() {
    for crashes in [1, 2] {
        let fleet = Fleet::start(1);
        let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
        let runs = (0..crashes).map(|id| format!("1 {id:032} - - {id} - running web"));
        server.command::<()>(&["SET", KEY, &runs.collect::<Vec<_>>().join("\n")]);

        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let outer = locks.lock("job").every(Duration::from_hours(1));
        let inner = locks.lock("customer").tick(1);
        tokio::spawn(locks.repeat(move || {
            let (inner, started) = (inner.clone(), started.clone());
            outer.clone().run(async move |_| {
                let body = async move |_| {
                    started.send(()).unwrap();
                    std::future::pending::<()>().await;
                };
                inner.run(body).await
            })
        }));
        starts.recv().await.unwrap();

        let runs = locks.inspect("customer").await.unwrap().runs;
        assert_eq!(runs.len(), crashes - 1, "{runs:?}");
    }
}
