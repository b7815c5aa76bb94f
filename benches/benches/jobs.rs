//! How punctual jobs and leaders are on five servers, and what idle jobs cost. `docs/design/benchmarks.md` shows the results.
//!
//! Run it with `cargo bench --package lock-benches --bench jobs`. It starts itself again for each replica.

use std::future::pending;
use std::process::Command;
use std::time::{Duration, Instant};

use lock_runtime::LockManager;
use lock_tests::processes::Peer;
use lock_tests::{Fleet, ready};
use rustix::time::{ClockId, clock_gettime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(2);

/// It prints a number when its work begins: the delay in microseconds, or the fencing token.
async fn replica(role: &str) {
    let mut stop = signal(SignalKind::terminate()).expect("a signal handler");
    let locks = LockManager::from_env().expect("valid nodes");
    ready(&locks).await;
    println!("ready");
    let job = locks.lock(role).ttl(TTL).fenced(true).cron("* * * * * *");
    let endless = |fence: u64| {
        println!("{fence}");
        pending::<()>()
    };
    match role {
        "punctual" => tokio::spawn(locks.repeat(move || {
            job.clone().run(|lease| async move {
                let delay = lease
                    .due()
                    .expect("a due time")
                    .elapsed()
                    .expect("not early");
                println!("{}", delay.as_micros());
            })
        })),
        "endless" => tokio::spawn(locks.repeat(move || {
            job.clone()
                .run(move |lease| endless(lease.fence().expect("it is fenced")))
        })),
        _ => tokio::spawn(
            locks
                .lead(role)
                .ttl(TTL)
                .run(move |term| endless(term.fence())),
        ),
    };
    stop.recv().await;
    locks.shutdown(SECOND * 25).await;
}

async fn start(fleet: &Fleet, role: &str) -> Peer {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command
        .env("JOBS_ROLE", role)
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    let mut peer = Peer::start(command);
    peer.expect("ready").await;
    peer
}

async fn number(peer: &mut Peer) -> u64 {
    peer.line().await.parse().expect("a number")
}

async fn delays(fleet: &Fleet) -> Vec<Duration> {
    let mut peers = Vec::new();
    for _ in 0..3 {
        peers.push(start(fleet, "punctual").await);
        if let [first] = &mut peers[..] {
            // This run makes up a due time from before the start.
            number(first).await;
        }
    }
    sleep(SECOND * 20).await;
    peers.iter_mut().for_each(Peer::terminate);
    let mut lines = Vec::new();
    for peer in &mut peers {
        lines.extend(peer.finish().await.1);
    }
    lines
        .iter()
        .map(|line| Duration::from_micros(line.parse().expect("a number")))
        .collect()
}

async fn takeovers(fleet: &Fleet, role: &str, end: fn(&mut Peer)) -> Vec<Duration> {
    let mut holder = start(fleet, role).await;
    let (mut fence, mut times) = (number(&mut holder).await, Vec::new());
    for round in 1..=7 {
        let mut standby = start(fleet, role).await;
        // The signals hit different moments between two renewals.
        sleep(SECOND / 10 * round).await;
        let ended = Instant::now();
        end(&mut holder);
        let next = number(&mut standby).await;
        times.push(ended.elapsed());
        assert!(next > fence, "the fencing token has not grown");
        (holder, fence) = (standby, next);
    }
    times
}

/// The share of a core, with the connections.
async fn idle(fleet: &Fleet) -> f64 {
    let locks = fleet.ready_manager().await;
    for number in 0..1000 {
        let job = locks
            .lock(format!("idle:{number}"))
            .ttl(TTL)
            .cron("@yearly");
        tokio::spawn(locks.repeat(move || job.clone().run(|_| async {})));
        // In a service, jobs do not start at the same moment.
        sleep(SECOND / 500).await;
    }
    sleep(SECOND * 2).await;
    let cpu = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("a duration");
    let before = cpu();
    sleep(SECOND * 20).await;
    cpu().saturating_sub(before).div_duration_f64(SECOND * 20)
}

fn row(what: &str, goal: Duration, mut times: Vec<Duration>) {
    times.sort();
    let (count, median, longest) = (times.len(), times[times.len() / 2], times[times.len() - 1]);
    println!("| {what} | {count} | {median:.1?} | {longest:.1?} | {goal:?} |");
}

#[tokio::main]
async fn main() {
    if let Ok(role) = std::env::var("JOBS_ROLE") {
        return replica(&role).await;
    }
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    println!(
        "| from … to the beginning of the work | samples | median | longest | goal |\n|---|---|---|---|---|"
    );
    row(
        "the due time, with three replicas",
        SECOND / 20,
        delays(&fleet).await,
    );
    row(
        "`SIGKILL` of a job with a `ttl` of 2 s",
        TTL + SECOND,
        takeovers(&fleet, "endless", Peer::kill).await,
    );
    row(
        "`SIGTERM` of a leader",
        SECOND / 4,
        takeovers(&fleet, "leader", Peer::terminate).await,
    );
    println!(
        "\n1,000 idle jobs take {:.2} % of a core. The goal is 1 %.",
        idle(&fleet).await * 100.0
    );
}
