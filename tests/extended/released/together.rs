//! Processes of the last release and of this version use the same servers, as in a rollout.

use super::{pay, released};
use lock_runtime::{LockError, LockRequest};
use lock_tests::processes::Peer;
use lock_tests::replicas::Replicas;
use lock_tests::{DEADLINE, Fleet, Recorder, eventually, eventually_async};
use std::assert_matches;
use std::process::Command;
use std::time::Duration;

fn use_release(command: &mut Command) {
    let mut old = Command::new(released("replica"));
    old.args(command.get_args());
    old.envs(
        command
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    *command = old;
}

/// Returns the output of the release's `lockctl`.
fn old_lockctl(fleet: &Fleet, arguments: &str) -> String {
    let mut command = Command::new(released("lockctl"));
    command.args(arguments.split(' ')).envs([
        ("LOCK_NODES", &*fleet.lock_nodes()),
        ("LOCK_ACCEPT", "no-prefix"),
        ("LOCK_NODE_TIMEOUT_MS", "5000"),
    ]);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn each_version_reads_the_receipts_of_the_other() {
    let postgres = lock_tests::Postgres::start();
    let db = sqlx::PgPool::connect(&postgres.url()).await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let old = |key| {
        let mut command = Command::new(released("examples/results"));
        command
            .env("LOCK_NODES", "memory()")
            .env("LOCK_ACCEPT", "no-prefix")
            .args(["job", &postgres.url(), key]);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let new = async |key| {
        let locks = lock_runtime::LockManager::builder().node("none").prefix("");
        let job = locks.build().unwrap().lock(key).redis_is_optional();
        job.cron("0 0 29 2 *")
            .catch_up(Duration::MAX)
            .transaction(&db)
            .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
            .await
    };
    assert_eq!(old("old"), "runs\n");
    assert!(new("old").await.unwrap_err().is_already_done());
    new("new").await.unwrap().unwrap();
    assert_eq!(old("new"), "skips\n");
}

#[tokio::test]
async fn one_of_two_versions_gets_overlapping_keys() {
    let programs = || {
        [
            Command::new(released("examples/results")),
            Command::new(env!("CARGO_BIN_EXE_lock_child")),
        ]
    };
    crate::waiting::several_keys::one_of_two_fresh_processes_wins(programs).await;
}

/// Runs a job until each version has skipped because of the other one. With `wait`, only a record causes a skip.
#[tokio::test]
async fn each_version_skips_the_ticks_that_the_other_has_run() {
    let mut replicas = Replicas::start(Fleet::start(5), 0, &["--wait", "20000"]).await;
    let (old, new) = (
        replicas.start_another(use_release),
        replicas.start_another(|_| {}),
    );
    for (first, late) in [(&old, &new), (&new, &old)] {
        let has_skipped = |replicas: &Replicas| {
            let journal = replicas.journal();
            let mut runs = journal.runs().into_iter();
            runs.any(|run| run.replica == *first && journal.has(late, run.tick, "skips"))
        };
        for round in 0.. {
            let from = lock_tests::replicas::now();
            eventually(DEADLINE, "the late replica ends a call", || {
                let mut entries = replicas.journal().0.into_iter();
                entries.any(|it| {
                    it.at > from
                        && it.replica == *late
                        && ["skips", "is recorded"].contains(&&*it.what)
                })
            })
            .await;
            if has_skipped(&replicas) {
                break;
            }
            assert!(round < 10, "{late} never skips:\n{}", replicas.journal());
            // The replica is waiting for its next tick. It asks for that tick when it continues.
            replicas.process(late).pause();
            let from = lock_tests::replicas::now();
            replicas
                .run("the other replica runs the job", |run| {
                    run.began > from && run.is_recorded
                })
                .await;
            replicas.process(late).resume();
        }
    }
    replicas.journal().assert_documented(None);
}

#[tokio::test]
async fn neither_version_starts_a_job_during_a_pause() {
    let mut replicas = Replicas::start(Fleet::start(3), 0, &[]).await;
    let names = [
        replicas.start_another(use_release),
        replicas.start_another(|_| {}),
    ];
    replicas.run("a job runs", |run| run.is_recorded).await;
    let operator = replicas.fleet().patient_manager().await;
    operator
        .pause("job", Duration::from_hours(1))
        .await
        .unwrap();

    let paused = lock_tests::replicas::now().as_secs();
    let later = |replicas: &Replicas| {
        replicas
            .journal()
            .0
            .into_iter()
            .filter(move |it| it.tick > paused)
    };
    eventually(DEADLINE, "each version skips two ticks", || {
        let skips = |name: &str| {
            later(&replicas)
                .filter(|it| it.replica == name && it.what == "skips")
                .count()
        };
        names.iter().all(|name| skips(name) >= 2)
    })
    .await;
    assert!(
        later(&replicas).all(|it| it.what != "begins"),
        "{}",
        replicas.journal()
    );

    // No lease is left, so the pause can end after this short `max_ttl`.
    let impatient = replicas.fleet().builder().max_ttl(Duration::from_secs(2));
    let impatient = impatient
        .node_timeout(Duration::from_secs(1))
        .build()
        .unwrap();
    eventually_async(DEADLINE, "it is resumed", || impatient.resume("job")).await;
    replicas
        .run("the job runs again", |run| {
            run.tick > paused && run.is_recorded
        })
        .await;
    replicas.journal().assert_documented(None);
}

#[tokio::test]
async fn each_version_lists_the_runs_of_the_other_in_a_job_that_was_announced() {
    let fleet = Fleet::of([lock_tests::RedisServer::options().also_permitted("+scan")]);
    let locks = fleet.patient_manager().await;
    let old = |arguments| old_lockctl(&fleet, arguments);
    let job = locks.lock("job").cron("0 0 29 2 *");
    let job = job.catch_up(Duration::from_secs(1));
    tokio::spawn(locks.repeat(move || job.clone().run(async |_| ())));
    let runs = || fleet.servers()[0].get("{job}:lock-runs");
    eventually(DEADLINE, "it is announced", runs).await;
    assert!(old("list job").contains("scheduled, but not yet run"));

    old("run --key job --tick 1 --wait 1m -- false");
    let failed = locks.lock("job").wait(DEADLINE).tick(1);
    failed
        .run(async |_| Err::<(), _>(()))
        .await
        .unwrap()
        .unwrap_err();
    eventually(DEADLINE, "both are listed", || {
        old("list job").contains("2 failed runs")
    })
    .await;
    let listing = locks.list("job", 1).await.unwrap();
    assert!(listing.to_string().contains("2 failed runs"), "{listing}");
    assert!(listing.locks[0].is_scheduled);
}

#[tokio::test]
async fn the_release_takes_no_leader_for_a_job_and_keeps_an_announcement() {
    let fleet = Fleet::of([lock_tests::RedisServer::options().also_permitted("+scan")]);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let leader = "1 @announced leader 7 outbox\t";
    server.command::<()>(&["SET", "{relay}:lock-runs", leader]);
    assert!(locks.inspect("relay").await.unwrap().is_leader());
    assert!(old_lockctl(&fleet, "inspect relay --json").contains(r#""job":false"#));

    let job = "1 @scheduled 5 9\n1 @announced 5 7 settle\tevery 1h";
    server.command::<()>(&["SET", "{job}:lock-runs", job]);
    old_lockctl(&fleet, "run --key job --tick 1 -- false");
    let row = old_lockctl(&fleet, "list job");
    assert!(row.contains("overdue") && row.contains("failed"), "{row}");
    let row = locks.list("job", 1).await.unwrap().to_string();
    for part in ["overdue", "failed", "job `settle`, every 1h"] {
        assert!(row.contains(part), "{row}");
    }
}

#[tokio::test]
async fn each_version_lists_the_latest_failure_of_an_inner_job() {
    let fleet = Fleet::of([lock_tests::RedisServer::options().also_permitted("+scan")]);
    let earlier = (1..=9).map(|id| format!("\n1 {id:032} 1 - {id} 5 failed web"));
    let runs: String = ["1 @after -".to_owned()]
        .into_iter()
        .chain(earlier)
        .collect();
    fleet.servers()[0].command::<()>(&["SET", "{inner}:lock-runs", &runs, "EX", "600"]);
    let locks = fleet.patient_manager().await;
    let listing = locks.list("inner", 1).await.unwrap();
    assert_eq!(listing.locks[0].runs.len(), 9);

    let inner = locks.lock("inner").tick(1);
    let outer = locks.lock("outer").tick(1);
    let failed = outer.run(|_| inner.run(async |_| Err::<(), _>(())));
    failed.await.unwrap().unwrap().unwrap_err();
    eventually(DEADLINE, "only the latest is left", || {
        old_lockctl(&fleet, "list inner").contains("1 failed run")
    })
    .await;
}

#[tokio::test]
async fn each_version_returns_and_clears_the_results_of_the_other() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let old = async |arguments: &[&str]| {
        let mut command = Command::new(released("examples/results"));
        command.args(arguments).env_clear();
        command
            .env("LOCK_NODES", fleet.lock_nodes())
            .env("LOCK_ACCEPT", "no-prefix");
        command.env("LOCK_NODE_TIMEOUT_MS", "5000");
        let (status, lines) = Peer::start(command).finish().await;
        assert!(status.success(), "{arguments:?}: {status} {lines:?}");
        lines.concat()
    };
    let new = async |cents, receipt| pay(&locks, cents, receipt).await;

    assert_eq!(old(&["pay", "pay", "500", "first"]).await, "first");
    assert_eq!(new(500, "again").await.expect("a result"), "first");
    let conflict = new(900, "again").await;
    assert_matches!(conflict, Err(LockError::Conflict { .. }));

    old(&["clear", "pay"]).await;
    assert_eq!(new(900, "second").await.expect("it runs"), "second");
    assert_eq!(old(&["pay", "pay", "900", "again"]).await, "second");
    assert_eq!(old(&["pay", "pay", "500", "again"]).await, "conflict");

    // The release of the last call may still be on its way to a node.
    eventually_async(DEADLINE, "the result is cleared", || async {
        locks.clear_result("pay").await
    })
    .await;
    assert_eq!(old(&["pay", "pay", "500", "third"]).await, "third");
    assert_eq!(new(500, "again").await.expect("a result"), "third");
}

mod heavy {
    use super::*;
    use futures_util::future::join_all;
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    /// The release and each holder of permit 0 increment one number in two steps. No other permit has two holders.
    #[tokio::test]
    async fn the_release_and_different_permits_admit_at_most_five() {
        let (fleet, record) = (Fleet::start(5), Recorder::new());
        let counter = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&counter, "0").unwrap();
        let managers = join_all((0..3).map(|_| fleet.patient_manager())).await;
        let mut command = Command::new(released("lock_child"));
        command
            .args(["count", "old", "100"])
            .arg(record.path())
            .arg(counter.path());
        command
            .env("LOCK_NODES", fleet.lock_nodes())
            .env("LOCK_ACCEPT", "no-prefix");
        let mut old = Peer::start(command);
        let (running, used) = (RefCell::new(BTreeSet::new()), RefCell::new(Vec::new()));
        let read = || {
            std::fs::read_to_string(&counter)
                .unwrap()
                .parse::<usize>()
                .unwrap()
        };
        let task = async |task: usize| {
            for _ in 0..30 {
                let lock = managers[task % 3]
                    .lock("counter")
                    .ttl(DEADLINE)
                    .wait_forever();
                let lock = [None, Some(3), Some(5)][task % 3]
                    .into_iter()
                    .fold(lock, LockRequest::permits);
                let lease = lock.acquire().await.unwrap();
                assert!(running.borrow_mut().insert(lease.permit()));
                let seen = (lease.permit() == 0).then(read);
                tokio::time::sleep(Duration::from_millis(5)).await;
                if let Some(seen) = seen {
                    std::fs::write(&counter, (seen + 1).to_string()).unwrap();
                }
                running.borrow_mut().remove(&lease.permit());
                used.borrow_mut().push(lease.permit());
            }
        };
        let (_, (status, _)) = tokio::join!(
            join_all((0..18).map(task)),
            old.finish_within(10 * DEADLINE)
        );
        assert!(status.success());
        let used = used.take();
        assert_eq!(
            read(),
            100 + used.iter().filter(|permit| **permit == 0).count()
        );
        assert_eq!(BTreeSet::from_iter(used), (0..5).collect());
    }

    #[tokio::test]
    async fn neither_version_starves_the_other_on_a_crowded_key() {
        let (fleet, record) = (Fleet::start(1), Recorder::new());
        let counter = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&counter, "0").unwrap();
        let programs = [
            released("lock_child"),
            env!("CARGO_BIN_EXE_lock_child").into(),
        ];
        let start = |process: usize| {
            let mut command = Command::new(&programs[process % 2]);
            command.args(["count", &process.to_string(), "1000000"]);
            command.args([record.path(), counter.path()]);
            command
                .env("LOCK_NODES", fleet.lock_nodes())
                .env("LOCK_ACCEPT", "no-prefix");
            Peer::start(command)
        };
        let _processes: Vec<_> = (0..32).map(start).collect();
        for _ in 0..5 {
            let earlier = record.events().len();
            eventually(4 * DEADLINE, "each process is served again", || {
                let owners = record.events().into_iter().skip(earlier).map(|it| it.owner);
                owners.collect::<BTreeSet<_>>().len() == 32
            })
            .await;
        }
    }

    #[tokio::test]
    async fn both_versions_exclude_each_other_under_faults() {
        let record = Recorder::new();
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command
            .args(["--seconds", "20", "--record"])
            .arg(record.path());
        command.arg("--with").arg(released("chaos"));
        let (status, lines) = Peer::start(command)
            .finish_within(Duration::from_mins(2))
            .await;
        let output = lines.join("\n");
        assert!(status.success(), "{status}\n{output}");
        for version in ["client-", "other-"] {
            let has_held = record
                .events()
                .iter()
                .any(|event| event.owner.starts_with(version));
            assert!(has_held, "no {version}N got a lock:\n{output}");
        }
    }
}
