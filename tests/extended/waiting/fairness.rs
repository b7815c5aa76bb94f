//! Many processes compete for one lock without a pause, and each of their tasks gets it.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, Recorder, eventually};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const TTL: Duration = Duration::from_mins(1);

/// What one task got.
struct Share {
    leases: u64,
    longest_wait: Duration,
}

async fn compete(locks: LockManager, recorder: Recorder, name: String, until: Instant) -> Share {
    let mut share = Share {
        leases: 0,
        longest_wait: Duration::ZERO,
    };
    while Instant::now() < until {
        let started = Instant::now();
        let request = locks.lock("k").ttl(TTL).wait(DEADLINE * 2);
        let lease = request.acquire().await.expect("acquired");
        share.longest_wait = share.longest_wait.max(started.elapsed());
        share.leases += 1;
        drop(recorder.enter("k", &name));
        lease.release().await.expect("released");
    }
    share
}

/// A manager stands for a process: it has its own connections, thread and queue.
async fn assert_fair(processes: u16, tasks: usize) {
    let fleet = Fleet::start(5);
    let mut managers = Vec::new();
    for _ in 0..processes {
        managers.push(fleet.patient_manager().await);
    }
    let recorder = Recorder::new();
    let started = Instant::now();
    // The tasks of a process may hand the lock over for 50 ms. So each process gets it at least twice in this time.
    let time = Duration::from_millis(125) * u32::from(processes);
    let until = started + time.max(Duration::from_secs(2));
    let mut work = JoinSet::new();
    for (process, locks) in managers.iter().enumerate() {
        for task in 0..tasks {
            let name = format!("{process}.{task}");
            work.spawn(compete(locks.clone(), recorder.clone(), name, until));
        }
    }
    let shares = work.join_all().await;
    eventually(DEADLINE, "no key is left", || fleet.nodes_with("k") == 0).await;
    let total: u64 = shares.iter().map(|share| share.leases).sum();
    let fewest = shares.iter().map(|share| share.leases).min().unwrap_or(0);
    let waits = shares.iter().map(|share| share.longest_wait);
    let longest_wait = waits.max().unwrap_or_default();
    println!(
        "{processes} processes, {tasks} tasks: {total} leases in {:?}, {fewest} or more each, longest wait {longest_wait:?}",
        started.elapsed()
    );
    assert_eq!(recorder.assert_exclusive("k") as u64, total);
    assert!(fewest > 0, "a task never got the lock");
    // This is a second or two if the machine has nothing else to do.
    assert!(longest_wait < DEADLINE, "{longest_wait:?}");
}

mod heavy {
    use super::assert_fair;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_processes_share_a_lock() {
        assert_fair(2, 1).await;
        assert_fair(2, 8).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn eight_processes_share_a_lock() {
        assert_fair(8, 1).await;
        assert_fair(8, 4).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn thirty_two_processes_share_a_lock() {
        assert_fair(32, 1).await;
        assert_fair(32, 2).await;
    }
}
