//! Each job keeps its last ten runs, with their outcomes.

use lock_runtime::admin::RunOutcome::{self, *};
use lock_runtime::{LockError, LockManager, LockRequest, Once};
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually, eventually_async, logs};
use std::cell::OnceCell;
use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

const KEY: &str = "{job}:lock-runs";
const TTL: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_hours(1);

pub(super) fn listable(nodes: usize) -> Fleet {
    Fleet::of((0..nodes).map(|_| RedisServer::options().also_permitted("+scan")))
}

fn job(locks: &LockManager, tick: u64) -> LockRequest<Once> {
    locks.lock("job").ttl(TTL).wait(DEADLINE).tick(tick)
}

async fn fail(locks: &LockManager, tick: u64) {
    let failed = job(locks, tick).run(async |_| Err::<(), _>("a secret"));
    failed.await.unwrap().unwrap_err();
}

pub(super) async fn outcomes(locks: &LockManager) -> Vec<RunOutcome> {
    let runs = locks.inspect("job").await.unwrap().runs;
    runs.iter().map(|run| run.outcome).collect()
}

/// The writes are in the background.
pub(super) async fn assert_outcomes(locks: &LockManager, expected: &[RunOutcome]) {
    eventually_async(DEADLINE, "the runs are written", || async {
        let found = outcomes(locks).await;
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    })
    .await;
}

/// Waits for the last background write of a successful run, so that it is not counted among later commands.
pub(crate) async fn wait_for_success(server: &RedisServer) {
    eventually(DEADLINE, "the run is written", || {
        server.get(KEY).is_some_and(|it| it.contains("succeeded"))
    })
    .await;
}

async fn row(locks: &LockManager) -> String {
    locks.list("job", 10).await.unwrap().to_string()
}

/// Each replica makes some of the runs.
async fn each_outcome_appears(replicas: [LockManager; 3]) {
    let [one, two, three] = &replicas;
    let mut expected = Vec::new();
    let mut check = async |outcome| {
        expected.insert(0, outcome);
        assert_outcomes(one, &expected).await;
    };

    fail(one, 1).await;
    check(Failed).await;

    let panicked = tokio::spawn(job(two, 1).run::<_, _>(async |_| -> () { panic!("a bug") }));
    panicked.await.unwrap_err();
    check(Panicked).await;

    let short = Duration::from_secs(2);
    let limited = job(three, 1).ttl(short).max_hold(short);
    limited
        .run(async |_| pending::<()>().await)
        .await
        .unwrap_err();
    check(ExceededMaxHold).await;

    let forced = job(one, 1).run(async |lease| {
        assert!(two.force_release("job").await.unwrap().is_complete());
        while lease.extend().await.is_ok() {}
        pending::<()>().await;
    });
    forced.await.unwrap_err();
    check(LostLock).await;

    let (started, has_started) = tokio::sync::oneshot::channel();
    let cancelled = tokio::spawn(job(two, 1).run(async |_| {
        started.send(()).unwrap();
        pending::<()>().await;
    }));
    has_started.await.unwrap();
    assert_outcomes(one, &[Running, LostLock, ExceededMaxHold, Panicked, Failed]).await;
    let listed = row(one).await;
    assert!(
        listed.contains("no success recorded; 4 failed runs, the latest started"),
        "{listed}"
    );
    assert!(listed.contains("lost its lock; running for"), "{listed}");
    cancelled.abort();
    check(Stopped).await;
    let listed = row(one).await;
    assert!(
        listed.contains("; 4 failed runs,") && listed.contains("was stopped"),
        "{listed}"
    );

    job(three, 1).run(async |_| ()).await.unwrap();
    check(Succeeded).await;
    assert!(!row(one).await.contains("failed"));

    let skipped = job(one, 1).run(async |_| ()).await;
    assert!(skipped.unwrap_err().is_already_done());
    fail(two, 2).await;
    check(Failed).await;
    let listed = row(one).await;
    assert!(
        listed.contains("for tick 1") && listed.contains("; 1 failed run,"),
        "{listed}"
    );
}

async fn on_servers(nodes: usize) {
    let fleet = listable(nodes);
    let replica = || fleet.patient_manager();
    each_outcome_appears([replica().await, replica().await, replica().await]).await;
    let values = fleet.values(KEY).into_iter().flatten();
    assert!(values.clone().count() > 0 && !values.collect::<String>().contains("secret"));
}

#[tokio::test]
async fn each_outcome_appears_on_one_node() {
    on_servers(1).await;
}

#[tokio::test]
async fn each_outcome_appears_on_five_nodes() {
    on_servers(5).await;
}

#[tokio::test(start_paused = true)]
async fn each_outcome_appears_in_memory() {
    let locks = LockManager::in_memory();
    each_outcome_appears([locks.clone(), locks.clone(), locks]).await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_lock_around_a_job_is_its_outcome() {
    let locks = LockManager::in_memory();
    let outer = locks.lock("outer").max_hold(TTL);
    let hanging = outer.run(|_| job(&locks, 1).run(|_| pending::<()>()));
    hanging.await.unwrap_err();
    assert_outcomes(&locks, &[ExceededMaxHold]).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_has_its_due_time_start_and_duration() {
    let due = UNIX_EPOCH + 500_000 * HOUR;
    let late = Duration::from_secs(90);
    let locks = LockManager::in_memory_at(due + late);
    let hourly = locks.lock("job").ttl(TTL).cron("0 * * * *");
    let ran = hourly.run(async |_| tokio::time::sleep(late * 2).await);
    ran.await.unwrap();

    let lock = locks.inspect("job").await.unwrap();
    let [run] = &lock.runs[..] else {
        panic!("{lock}")
    };
    assert_eq!((run.due, run.started), (Some(due), due + late));
    assert_eq!((run.duration, run.age), (Some(late * 2), late * 2));
    let cells = "2027-01-15T08:00:00Z  2027-01-15T08:01:30Z  3m";
    assert!(lock.to_string().contains(cells), "{lock}");
}

#[tokio::test]
async fn a_job_keeps_ten_runs_that_expire_like_its_record() {
    let fleet = listable(1);
    let label = "x".repeat(128);
    let locks = lock_tests::patient_builder().nodes(&fleet.lock_nodes());
    let locks = locks.holder_label(&label).build().unwrap();
    for locks in [LockManager::in_memory(), locks.clone()] {
        for tick in 1..=12 {
            fail(&locks, tick).await;
        }
        eventually_async(DEADLINE, "the last run is written", || async {
            let runs = locks.inspect("job").await.unwrap().runs;
            let ticks = runs.iter().filter(|it| it.outcome == Failed);
            ticks.map(|it| it.tick.unwrap()).eq((3..=12).rev())
        })
        .await;
        assert!(row(&locks).await.contains("at least 10 failed runs"));
    }

    let runs = locks.inspect("job").await.unwrap().runs;
    assert_eq!(runs[0].owner.label(), Some(&*label));
    let value = fleet.values(KEY)[0].clone().unwrap();
    assert!(
        value.lines().count() == 10 && value.len() <= 4096,
        "{value}"
    );
    let days = fleet.servers()[0].pttl(KEY) / 1000 / 3600 / 24;
    assert_eq!(days, 7, "just below the eight days of a tick's record");
}

#[tokio::test]
async fn a_run_costs_two_requests_and_a_skipped_or_inner_job_none() {
    let fleet = listable(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    server.set_config("slowlog-log-slower-than", "0");
    let outer =
        job(&locks, 1).run(async |_| locks.lock("inner").ttl(TTL).tick(1).run(async |_| ()).await);
    outer.await.unwrap().unwrap();
    for _ in 0..5 {
        job(&locks, 1).run(async |_| ()).await.unwrap_err();
    }
    locks.shutdown(DEADLINE).await;

    assert_eq!(server.keys("*:lock-runs"), [KEY]);
    assert!(fleet.values(KEY)[0].as_ref().unwrap().contains("succeeded"));
    let commands: Vec<(u64, u64, u64, Vec<String>, String, String)> =
        server.command(&["SLOWLOG", "GET", "1000"]);
    let requests = commands
        .iter()
        .map(|entry| &entry.3)
        .filter(|it| it[0].starts_with("EVAL"));
    assert_eq!(
        requests.filter(|it| it.contains(&KEY.to_owned())).count(),
        2
    );
}

/// If each batch of writes waited for the silent node, this would take several timeouts.
#[tokio::test]
async fn a_silent_node_does_not_hold_back_the_runs_of_many_jobs() {
    let fleet = Fleet::start(3);
    let locks = fleet
        .builder()
        .max_ttl(HOUR)
        .node_timeout(Duration::from_secs(10))
        .build()
        .unwrap();
    lock_tests::ready(&locks).await;
    fleet.servers()[0].pause();
    for number in 0..200 {
        let job = locks.lock(format!("job:{number}")).ttl(HOUR).tick(1);
        job.run(async |_| ()).await.unwrap();
    }
    eventually(DEADLINE, "the last run is written", || {
        let runs = fleet.servers()[1].get("{job:199}:lock-runs");
        runs.is_some_and(|it| it.contains("succeeded"))
    })
    .await;
    fleet.servers()[0].resume();
}

#[tokio::test]
async fn readers_merge_the_nodes() {
    let fleet = listable(3);
    let locks = fleet.patient_manager().await;
    let line = |id: u8, start: u8, end| format!("1 {id:032} {id} - {start} {end} web {id}");
    let values = [
        [line(1, 10, "- running"), line(2, 20, "5 panicked")].join("\n"),
        [line(1, 10, "5 failed"), line(3, 30, "- running")].join("\n"),
        line(2, 20, "- running"),
    ];
    for (server, value) in fleet.servers().iter().zip(values) {
        server.command::<()>(&["SET", KEY, &value, "EX", "600"]);
    }
    assert_eq!(outcomes(&locks).await, [DidNotFinish, Panicked, Failed]);
    assert!(row(&locks).await.contains("on web 3: did not finish"));
}

#[tokio::test]
async fn runs_have_the_order_of_the_nodes_whatever_their_clocks() {
    let fleet = listable(3);
    let locks = fleet.patient_manager().await;
    let line = |id: u8| format!("1 {id:032} {id} - {} 5 failed web", 100 - id);
    for (server, ids) in fleet
        .servers()
        .iter()
        .zip([&[1, 3][..], &[2, 3, 4], &[1, 2]])
    {
        let value: Vec<_> = ids.iter().copied().map(line).collect();
        server.command::<()>(&["SET", KEY, &value.join("\n"), "EX", "600"]);
    }
    let runs = locks.inspect("job").await.unwrap().runs;
    let ticks: Vec<_> = runs.iter().filter_map(|run| run.tick).collect();
    assert_eq!(ticks, [4, 3, 2, 1]);
}

#[tokio::test]
async fn a_failure_is_listed_after_its_success_whatever_the_clocks() {
    let fleet = listable(1);
    let with_clock = |clock: fn() -> std::time::SystemTime| {
        let builder = lock_tests::patient_builder().nodes(&fleet.lock_nodes());
        builder.wall_clock(clock).build().unwrap()
    };
    let ahead = with_clock(|| std::time::SystemTime::now() + HOUR);
    let behind = with_clock(|| std::time::SystemTime::now() - HOUR);
    let locks = fleet.patient_manager().await;

    fail(&ahead, 1).await;
    assert_outcomes(&locks, &[Failed]).await;
    job(&locks, 1).run(async |_| ()).await.unwrap();
    assert_outcomes(&locks, &[Succeeded, Failed]).await;
    assert!(!row(&locks).await.contains("failed"));
    fail(&behind, 2).await;
    assert_outcomes(&locks, &[Failed, Succeeded, Failed]).await;
    assert!(row(&locks).await.contains("; 1 failed run,"));
}

#[tokio::test]
async fn a_success_whose_end_was_lost_stays_one_after_the_next_run_or_a_clearing() {
    for clears in [false, true] {
        let fleet = listable(1);
        let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
        job(&locks, 1).run(async |_| ()).await.unwrap();
        wait_for_success(server).await;
        let without_end = server.get(KEY).unwrap().replace("succeeded", "running");
        server.command::<()>(&["SET", KEY, &without_end, "KEEPTTL"]);
        assert_eq!(outcomes(&locks).await, [Succeeded]);

        if clears {
            locks.clear_last_run("job").await.unwrap();
        } else {
            job(&locks, 2).run(async |_| ()).await.unwrap();
        }
        assert_outcomes(&locks, &[Succeeded; 2][usize::from(clears)..]).await;
    }
}

#[tokio::test]
async fn a_full_server_records_the_end_of_a_run() {
    let fleet = listable(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let failed = job(&locks, 1).run(async |_| {
        eventually(DEADLINE, "the start is written", || server.exists(KEY)).await;
        server.set_config("maxmemory", "1");
        Err::<(), _>(())
    });
    failed.await.unwrap().unwrap_err();
    assert_outcomes(&locks, &[Failed]).await;
}

/// The reader is slow, so that runs start and end between its requests.
#[tokio::test]
async fn a_healthy_run_never_looks_unfinished() {
    let fleet = listable(1).behind_proxies();
    let reader = fleet.patient_manager().await;
    let delay = Duration::from_millis(20);
    fleet.proxies()[0].set(lock_tests::Mode::Delay {
        requests: delay,
        answers: delay,
    });
    let locks = lock_tests::patient_builder().node(fleet.servers()[0].url());
    let locks = locks.build().unwrap();

    let work = async {
        for tick in 1..u64::MAX {
            job(&locks, tick)
                .run(|_| tokio::time::sleep(delay))
                .await
                .unwrap();
        }
    };
    let read = async {
        let mut seen = 0;
        while seen < 60 {
            let listing = reader.list("job", 1).await.unwrap();
            let runs = listing.locks.iter().flat_map(|lock| &lock.runs);
            assert!(
                runs.clone().all(|run| run.outcome != DidNotFinish),
                "{listing}"
            );
            seen += runs.count();
        }
    };
    tokio::select! {
        () = work => unreachable!(),
        () = read => {}
    }
}

#[tokio::test]
async fn a_run_that_cannot_be_written_succeeds_without_a_warning() {
    let faults: [fn(&RedisServer); 4] = [
        |server| server.command(&["SET", KEY, "2 a later version", "EX", "600"]),
        |server| _ = server.command::<u8>(&["LPUSH", KEY, "another type"]),
        |server| {
            let keys = "ACL SETUSER shop resetkeys ~job ~lock-runtime:* ~{job}:fence ~{job}:lock-record ~{job}:lock-waits";
            server.command::<()>(&keys.split(' ').collect::<Vec<_>>());
        },
        |server| server.command(&["CONFIG", "SET", "maxmemory", "1"]),
    ];
    logs::capture();
    for fault in faults {
        let fleet = listable(1);
        let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
        let stored = || server.command::<Option<Vec<u8>>>(&["DUMP", KEY]);
        let before = OnceCell::new();
        let ran = job(&locks, 1).run(async |_| {
            eventually(DEADLINE, "the start is written", || stored().is_some()).await;
            server.command::<u8>(&["DEL", KEY]);
            fault(server);
            before.set((logs::captured().len(), stored())).unwrap();
        });
        ran.await.unwrap();
        // This run's start cannot be written either. A full server refuses its lock.
        if server.config("maxmemory") == "0" {
            job(&locks, 2).run(async |_| ()).await.unwrap();
        }
        assert_eq!(locks.shutdown(DEADLINE).await.left, 0);

        let (logged, value) = before.get().unwrap();
        let log = logs::captured().split_off(*logged);
        assert!(log.lines().all(|line| line.contains("DEBUG")), "{log}");
        assert_eq!(stored(), *value);
        server.command::<()>(&["ACL", "LOG", "RESET"]);
    }
}

#[tokio::test]
async fn the_key_of_the_runs_is_reserved() {
    let refused = LockManager::in_memory().lock(KEY).acquire().await;
    std::assert_matches!(refused, Err(LockError::InvalidKey { .. }));
}
