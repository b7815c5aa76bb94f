//! "Take everything down": after a move to new nodes, a job runs again unless its last run is copied or recorded.

use super::{finish_copying, process_with_max_ttl, start};
use lock_runtime::LockManager;
use lock_tests::processes::lockctl;
use lock_tests::{DEADLINE, Fleet, RedisServer};
use std::time::{Duration, UNIX_EPOCH};

const TTL: Duration = Duration::from_secs(6);
const DAY: Duration = Duration::from_hours(24);

/// A daily schedule whose next due time is hours away.
fn schedule() -> String {
    let hour = UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 % 24;
    format!("0 {hour} * * *")
}

/// Calls a job with each kind of schedule, and returns whether each of them ran.
async fn runs(locks: &LockManager, schedule: &str) -> [bool; 3] {
    let lock = |key| locks.lock(key).ttl(TTL).wait(DEADLINE);
    let nightly = lock("nightly").cron(schedule);
    let ended = [
        nightly.catch_up(DAY).run(|_| async {}).await,
        lock("weekly").every(7 * DAY).run(|_| async {}).await,
        lock("batch").tick(7).run(|_| async {}).await,
    ];
    ended.map(|ended| match ended {
        Ok(()) => true,
        Err(error) if error.is_already_done() => false,
        Err(error) => panic!("{error}"),
    })
}

#[tokio::test]
async fn empty_nodes_repeat_each_job_unless_its_run_is_recorded() {
    let schedule = schedule();
    for (nodes, is_recorded) in [(1, false), (1, true), (3, false), (3, true)] {
        let fleet = Fleet::start(nodes);
        let nightly = ["nightly", "--cron", &schedule, "--catch-up", "25h"];
        let weekly = ["weekly", "--every", "7d"];
        let batch = ["batch", "--tick", "7"];
        let jobs: &[&[&str]] = if is_recorded {
            &[&nightly, &weekly, &batch]
        } else {
            &[]
        };
        for job in jobs {
            let mut command = lockctl::command();
            command
                .args(["run", "--key"])
                .args(*job)
                .args(["--", "true"]);
            command
                .env("LOCK_NODES", fleet.lock_nodes())
                .env("LOCK_ACCEPT", "no-prefix");
            command.env("LOCK_NODE_TIMEOUT_MS", "5000");
            let output = command.output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }

        let locks = fleet.patient_manager().await;
        assert_eq!(runs(&locks, &schedule).await, [!is_recorded; 3], "{nodes}");
    }
}

#[tokio::test]
async fn a_node_whose_copy_never_starts_votes_only_after_replicaof_no_one() {
    let old = Fleet::start(1);
    let new = RedisServer::options().replica_of(&old.servers()[0]).start();
    old.servers()[0].kill();
    let locks = lock_tests::patient_builder()
        .node(new.url())
        .build()
        .unwrap();
    assert!(
        locks
            .lock("nightly")
            .acquire()
            .await
            .unwrap_err()
            .is_outage()
    );

    new.command::<()>(&["REPLICAOF", "NO", "ONE"]);
    lock_tests::ready(&locks).await;
    assert_eq!(runs(&locks, &schedule()).await, [true; 3]);
}

#[tokio::test]
async fn a_copy_of_each_of_three_nodes_keeps_the_last_runs() {
    let (old, schedule) = (Fleet::start(3), schedule());
    old.bootstrap().await;
    let before = start(process_with_max_ttl(old.servers(), TTL)).await;
    assert_eq!(runs(&before, &schedule).await, [true; 3]);
    before.shutdown(DEADLINE).await;

    let copy_of = |node| RedisServer::options().replica_of(node).start();
    let copies: Vec<_> = old.servers().iter().map(copy_of).collect();
    finish_copying(&copies).await;
    old.servers().iter().for_each(RedisServer::kill);

    let after = start(process_with_max_ttl(&copies, TTL)).await;
    assert_eq!(runs(&after, &schedule).await, [false; 3]);
}
