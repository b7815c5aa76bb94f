//! Ten processes run one command again and again, while servers, `lockctl` and guards are killed and paused.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Disk, Fleet, NodeFault, RedisServer};
use nix::sys::signal::Signal;
use tokio::time::sleep;

use crate::site::{Site, assert_dies, guard_of, signal};

const TTL: Duration = Duration::from_secs(6);

/// The kernel holds the lock on the file until each process of the command has ended. So an overlap cannot be missed.
const COMMAND: &str = r#"
    exec 9>>runs
    flock --nonblock 9 || echo overlap >&9
    echo $LOCK_FENCE >&9
    [ -z "$VICTIM" ] || { trap "" TERM; sleep 100 & echo $!; wait; }"#;

/// Whether the guard or `lockctl` gets the signal.
const FAULTS: [(bool, Signal); 4] = [
    (false, Signal::SIGKILL),
    (true, Signal::SIGKILL),
    (false, Signal::SIGSTOP),
    (true, Signal::SIGSTOP),
];

/// Runs the command until it has succeeded so often. Each `spacing`th run of all workers is a victim, up to `faults`.
async fn work(site: &Site, folder: &Path, started: &AtomicUsize, runs: usize, faults: usize) {
    let spacing = 10 * runs / faults;
    let mut succeeded = 0;
    while succeeded < runs {
        let number = started.fetch_add(1, Ordering::Relaxed);
        assert!(number < 20 * runs, "too many runs have failed");
        let fault = (number.is_multiple_of(spacing) && number / spacing < faults)
            .then_some(FAULTS[number / spacing % 4]);
        let output = folder.join(number.to_string());
        let flags =
            format!("--key k --ttl {TTL:?} --max-ttl {TTL:?} --max-hold {TTL:?} --wait forever");
        let mut command = site.shell(&format!("exec lockctl run {flags} -- sh -c '{COMMAND}'"));
        command
            .current_dir(folder)
            .env("LOCK_NODE_TIMEOUT_MS", "500")
            .envs(fault.map(|_| ("VICTIM", "yes")));
        let mut run = Peer::start_with_output(command, fs::File::create(&output).unwrap());
        let child = || fs::read_to_string(&output).ok()?.trim().parse().ok();
        while child().is_none() && !has_ended(run.pid()) {
            sleep(Duration::from_millis(10)).await;
        }
        if let (Some((hits_guard, sent)), Some(child)) = (fault, child()) {
            let guard = guard_of(run.pid());
            signal(guard.filter(|_| hits_guard).unwrap_or(run.pid()), sent);
            assert_dies(child).await;
            signal(run.pid(), Signal::SIGCONT);
            if let Some(guard) = guard {
                assert_dies(guard).await;
            }
        }
        let status = run.finish().await.0;
        assert!(
            fault.is_some() || matches!(status.code(), Some(0 | 74)),
            "{status}"
        );
        succeeded += usize::from(status.success());
    }
}

fn has_ended(child: u32) -> bool {
    fs::read_to_string(format!("/proc/{child}/status"))
        .is_ok_and(|status| status.contains("State:\tZ"))
}

async fn storm(runs: usize, faults: usize) {
    let fleet = Fleet::of((0..5).map(|_| RedisServer::options()));
    let site = Site { fleet };
    site.assert(&format!("$RUN --max-ttl {TTL:?} --wait 60s -- true"), 0);
    let folder = tempfile::tempdir().unwrap();
    let (started, working) = (AtomicUsize::new(0), AtomicUsize::new(10));
    let workers = (0..10).map(|_| async {
        work(&site, folder.path(), &started, runs, faults).await;
        working.fetch_sub(1, Ordering::Relaxed);
    });
    let servers = async {
        for round in (0..).take_while(|_| working.load(Ordering::Relaxed) > 0) {
            let (node, killed) = (round % 5, NodeFault::Killed(Disk::Lose));
            let fault = if round % 4 == 1 {
                killed
            } else {
                NodeFault::Paused
            };
            site.fleet
                .with_fault(fault, node..node + 1, sleep(TTL / 3))
                .await;
        }
    };
    tokio::join!(futures_util::future::join_all(workers), servers);

    let log = fs::read_to_string(folder.path().join("runs")).unwrap();
    assert!(!log.contains("overlap"), "{log}");
    let fences: Vec<u64> = log.lines().map(|line| line.parse().unwrap()).collect();
    assert!(
        fences.len() > 10 * runs && fences.is_sorted_by(|a, b| a < b),
        "{log}"
    );
    site.assert(
        &format!("flock --nonblock '{}/runs' true", folder.path().display()),
        0,
    );
    site.fleet
        .assert_no_keys_within(TTL + DEADLINE, "shop:*")
        .await;
    site.fleet.assert_no_waiters().await;
    println!(
        "{} runs, {faults} faults of lockctl and guards",
        fences.len()
    );
}

#[tokio::test]
async fn ten_processes_never_overlap() {
    storm(3, 4).await;
}

mod long {
    #[tokio::test]
    async fn ten_processes_never_overlap_in_a_hundred_runs_each() {
        super::storm(100, 12).await;
    }
}
