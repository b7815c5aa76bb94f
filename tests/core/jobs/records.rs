//! The record of a job on real servers: who can see it, what it survives, and how an operator clears it.

use super::TTL;
use lock_runtime::admin::{FindingKind, Severity};
use lock_runtime::{LockError, LockManager, Tick};
use lock_tests::{
    Cluster, DEADLINE, Disk, Fleet, RedisServer, SentinelDeployment, WallClock, eventually,
    eventually_async, ready,
};
use std::assert_matches;
use std::time::{Duration, SystemTime};

const HOUR: Duration = Duration::from_hours(1);

async fn run(locks: &LockManager, tick: impl Into<Tick>) -> Result<(), LockError> {
    let job = locks.lock("job").ttl(TTL).tick(tick);
    job.run(|_| async {}).await
}

#[track_caller]
fn assert_done(result: Result<(), LockError>) {
    let error = result.expect_err("the job is done");
    assert!(error.is_already_done(), "{error}");
}

/// Returns when the server has the new time. A server does not read its clock for each command.
async fn set_back(clock: &WallClock, server: &RedisServer, seconds: u32) {
    clock.set(-i64::from(seconds));
    eventually(DEADLINE, "the server has the earlier time", || {
        let halfway = SystemTime::now() - Duration::from_secs(seconds.into()) / 2;
        let (time, _): (u64, u64) = server.command(&["TIME"]);
        SystemTime::UNIX_EPOCH + Duration::from_secs(time) < halfway
    })
    .await;
}

/// Two processes that share the servers.
async fn assert_runs_once(one: &LockManager, other: &LockManager) {
    let every = |locks: &LockManager| {
        locks
            .lock("periodic")
            .ttl(TTL)
            .every(HOUR)
            .run(|_| async {})
    };
    run(one, 1).await.expect("a new tick");
    assert_done(run(other, 1).await);
    assert_done(run(one, 1).await);
    run(other, 2).await.expect("the next tick");
    assert_done(run(one, 2).await);
    every(one).await.expect("a new period");
    assert_done(every(other).await);
    one.clear_last_run("periodic")
        .await
        .expect("all servers are up");
    every(other).await.expect("its last run was cleared");
    assert_done(every(one).await);
}

#[tokio::test]
async fn processes_on_a_quorum_share_the_last_run() {
    let fleet = Fleet::start(5);
    let (one, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    assert_runs_once(&one, &other).await;
    fleet.assert_no_key_without_ttl();
}

#[tokio::test]
async fn processes_on_a_cluster_share_the_last_run() {
    let cluster = Cluster::start().await;
    assert_runs_once(&cluster.manager().await, &cluster.manager().await).await;
}

/// The replica has to confirm the record, so the new primary has it.
#[tokio::test]
async fn the_last_run_survives_a_failover_of_a_sentinel_group() {
    let deployment = SentinelDeployment::options().replicas(2).start().await;
    let group = deployment.group();
    let url = deployment.url(group).replace("replicas=0", "replicas=1");
    let manager = async || {
        let locks = LockManager::builder()
            .prefix("")
            .node(&*url)
            .node_timeout(Duration::from_secs(1));
        let locks = locks.build().expect("the configuration is valid");
        ready(&locks).await;
        locks
    };
    let (one, other) = (manager().await, manager().await);
    assert_runs_once(&one, &other).await;
    // Replication is fast enough for the record to survive by luck, so also check that the release waits for it.
    let primary = group.servers().iter().find(|it| it.is_primary()).unwrap();
    let job = one.lock("job").ttl(TTL).tick(3);
    let waits = job.run(|_| async { Ok::<_, ()>(primary.command_stats()["wait"]) });
    let waits_before_release = waits.await.expect("a new tick").unwrap();
    assert!(primary.command_stats()["wait"] > waits_before_release);
    deployment.fail_over(group).await;
    ready(&other).await;
    eventually_async(DEADLINE, "the new primary has the record", || async {
        match run(&other, 3).await {
            Err(error) if error.is_already_done() => Ok(()),
            // The new primary abstains at first.
            Err(error) => Err(error.to_string()),
            Ok(()) => panic!("the job ran again"),
        }
    })
    .await;
}

/// `inspect` shows the last run. After a clearing, a node that was away must not bring it back.
#[tokio::test]
async fn a_node_that_was_away_does_not_bring_back_a_cleared_run() {
    let fleet = Fleet::of((0..3).map(|_| RedisServer::options().append_only("always")));
    let builder = fleet.builder().max_ttl(Duration::from_secs(3));
    let locks = builder.holder_label("pod-7").build().unwrap();
    ready(&locks).await;
    run(&locks, 5).await.expect("a new tick");
    let inspection = eventually_async(DEADLINE, "all nodes have the record", || async {
        let inspection = locks.inspect("job").await.expect("a valid key");
        let has_record = |server: &RedisServer| !server.keys("*:lock-record").is_empty();
        let all = fleet.servers().iter().all(has_record);
        if all { Ok(inspection) } else { Err(inspection) }
    })
    .await;
    let last_run = inspection.last_run.as_ref().expect("the job has run");
    assert_eq!((last_run.tick, last_run.due_in), (5, None));
    assert_eq!(last_run.owner.label(), Some("pod-7"));
    assert!(last_run.age < DEADLINE);
    let text = inspection.to_string();
    assert!(text.contains("last run: succeeded "), "{text}");
    assert!(text.contains(" ago for tick 5, by "), "{text}");

    fleet.servers()[0].stop();
    locks.clear_last_run("job").await.expect("two nodes are up");
    let cleared = locks.inspect("job").await.expect("a valid key");
    assert_eq!(cleared.last_run, None, "{cleared}");
    fleet.servers()[0].restart(Disk::Keep).await;
    fleet.servers()[1].kill();
    // The restarted node abstains at first. Then the two nodes have different records.
    eventually_async(DEADLINE, "the job runs again", || async {
        match run(&locks, 5).await {
            Err(error) if error.is_outage() => Err(error.to_string()),
            result => Ok(result),
        }
    })
    .await
    .expect("the last run was cleared");
    assert_done(run(&locks, 5).await);
}

#[tokio::test]
async fn without_a_majority_no_run_is_cleared() {
    let fleet = Fleet::start(3);
    let locks = fleet.ready_manager().await;
    run(&locks, 1).await.expect("a new tick");
    fleet.servers()[..2].iter().for_each(RedisServer::kill);
    let error = locks.clear_last_run("job").await.expect_err("an outage");
    assert!(error.is_outage(), "{error}");
    assert!(error.to_string().contains("was not cleared"), "{error}");
    // A record alone does not tell whether it was cleared on the other nodes.
    let error = run(&locks, 1).await.expect_err("an outage");
    assert!(error.is_outage(), "{error}");
}

/// Otherwise the job would not run until this time has come.
#[tokio::test]
async fn a_time_in_the_future_is_no_tick() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let now = SystemTime::now();
    let error = run(&locks, now + HOUR).await.expect_err("the future");
    assert_matches!(error, LockError::InvalidTick { .. });
    let reason = "later than the clocks of the lock nodes";
    assert!(error.to_string().contains(reason), "{error}");
    // A clock may be a little ahead.
    let soon = now + Duration::from_secs(5);
    run(&locks, soon).await.expect("a new tick");
    run(&locks, u64::MAX).await.expect("a number has no time");
}

#[tokio::test]
async fn check_reports_jobs_on_a_node_that_writes_nothing_to_disk() {
    let server = || RedisServer::options().also_permitted("+config|get");
    let fleet = Fleet::of([
        server().append_only("everysec"),
        server().append_only("everysec"),
        server(),
    ]);
    let locks = fleet.patient_manager().await;
    let severity = async || {
        let report = locks.check().await;
        let mut findings = report.findings.iter();
        let finding = findings.find(|finding| finding.kind == FindingKind::NoAppendOnlyFile);
        let finding = finding.expect("one node has no append-only file");
        assert_eq!(finding.nodes.len(), 1, "{finding}");
        (finding.severity, finding.impact.contains("`every`"))
    };
    assert_eq!(severity().await, (Severity::Warning, false));
    run(&locks, 1).await.expect("a new tick");
    assert_eq!(severity().await, (Severity::Problem, true));
}

/// The clearing is a run of its own, so it cannot overlap with the job.
#[tokio::test]
async fn the_last_run_of_a_running_job_is_not_cleared() {
    let fleet = Fleet::start(3);
    let (locks, operator) = (fleet.patient_manager().await, fleet.patient_manager().await);
    run(&locks, 1).await.expect("a new tick");
    let job = locks.lock("job").ttl(TTL).tick(2);
    let running = job.run(|_| async { operator.clear_last_run("job").await });
    let error = running.await.expect("a new tick").expect_err("it is busy");
    assert!(error.is_busy(), "{error}");
}

/// Otherwise the record would seem to be new for as long as the clock was set back.
#[tokio::test]
async fn a_job_continues_after_the_clock_of_its_server_was_set_back() {
    let clock = WallClock::new();
    let fleet = Fleet::of([RedisServer::options().clock(&clock)]);
    let locks = fleet.patient_manager().await;
    let job = || locks.lock("job").ttl(TTL).every(HOUR).run(|_| async {});
    job().await.expect("a new period");
    assert_done(job().await);
    set_back(&clock, &fleet.servers()[0], 7200).await;
    job().await.expect("the age of the last run is unknown");
    assert_done(job().await);
}

/// A caller that waits must not keep others from the lock.
#[tokio::test]
async fn a_tick_in_the_future_is_refused_at_once_even_with_wait() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let tick = SystemTime::now() + HOUR;
    let job = locks.lock("job").ttl(TTL).wait_forever().tick(tick);
    let error = job.run(|_| async {}).await.expect_err("the future");
    assert_matches!(error, LockError::InvalidTick { .. });
    run(&locks, SystemTime::now()).await.expect("a new tick");
}

#[tokio::test]
async fn one_slow_clock_and_one_node_that_is_down_are_an_outage() {
    let clock = WallClock::new();
    let server = RedisServer::options;
    let fleet = Fleet::of([server().clock(&clock), server(), server()]);
    let locks = fleet.ready_manager().await;
    set_back(&clock, &fleet.servers()[0], 600).await;
    fleet.servers()[1].kill();
    let error = run(&locks, SystemTime::now()).await.unwrap_err();
    assert!(error.is_outage(), "{error}");
    assert!(error.to_string().contains("its clock is"), "{error}");
    let error = run(&locks, SystemTime::now() + HOUR).await.unwrap_err();
    assert_matches!(error, LockError::InvalidTick { .. });
}

/// A node was away during the run. A later caller gives it the record.
#[tokio::test]
async fn a_caller_that_skips_repairs_a_missing_record() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    run(&locks, 1).await.expect("a new tick");
    let has_record = || fleet.nodes_with("{job}:lock-record");
    eventually(DEADLINE, "all nodes have the record", || has_record() == 3).await;
    let _: u64 = fleet.servers()[0].command(&["DEL", "{job}:lock-record"]);
    eventually_async(DEADLINE, "all nodes have the record again", || async {
        assert_done(run(&locks, 1).await);
        has_record() == 3
    })
    .await;
}

#[tokio::test]
async fn callers_of_one_process_share_the_answer_that_a_tick_is_done() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    run(&locks, 1).await.expect("a new tick");
    let server = &fleet.servers()[0];
    super::recent_runs::wait_for_success(server).await;
    server.reset_command_stats();
    server.pause();
    let mut calls: Vec<_> = (0..1000).map(|_| Box::pin(run(&locks, 1))).collect();
    calls.push(Box::pin(run(&locks, 2)));
    for call in &mut calls {
        assert!(futures_util::poll!(tokio::task::unconstrained(call)).is_pending());
    }
    server.resume();
    let mut results = futures_util::future::join_all(calls).await;
    results.pop().unwrap().expect("another tick");
    results.into_iter().for_each(assert_done);

    // Each tick is requested once, and the second one writes its start and its end.
    locks.shutdown(DEADLINE).await;
    assert_eq!(server.command_stats()["evalsha"], 2 + 2);
}
