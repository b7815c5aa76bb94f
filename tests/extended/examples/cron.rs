//! Replicas of a service with a cron job, as processes. Some of them are killed, paused or stopped during the job.

use lock_tests::replicas::{Replicas, Run};
use lock_tests::{DEADLINE, Fleet, WallClock, eventually};
use std::time::Duration;

/// Long enough that a test can interrupt the job.
const JOB: [&str; 2] = ["--job", "800"];

/// The lock of a dead replica expires soon.
const SHORT_TTL: [&str; 2] = ["--ttl", "2500"];

/// The lock of a dead replica does not expire during the test.
const LONG_TTL: [&str; 2] = ["--ttl", "30000"];

async fn three_replicas(arguments: &[[&str; 2]]) -> Replicas {
    Replicas::start(Fleet::start(5), 3, &arguments.concat()).await
}

/// The job has succeeded for a later tick.
async fn next(replicas: &Replicas, run: &Run) -> Run {
    let is_later = |later: &Run| later.tick > run.tick && later.succeeded.is_some();
    replicas.run("a later tick succeeds", is_later).await
}

#[tokio::test]
async fn the_job_runs_again_when_the_lock_of_a_killed_replica_has_expired() {
    let mut replicas = three_replicas(&[JOB, SHORT_TTL]).await;
    let killed = replicas.in_the_middle().await;
    replicas.kill(&killed.replica);
    let next = next(&replicas, &killed).await;
    assert!(next.began >= killed.asked + Duration::from_millis(2500));
    replicas.journal().assert_no_overlap();
}

#[tokio::test]
async fn a_replica_that_waits_takes_over_the_tick_of_a_killed_one() {
    let mut replicas = three_replicas(&[JOB, SHORT_TTL, ["--wait", "10000"]]).await;
    // A replica that is starting, or still waits for an earlier tick, does not ask for this one.
    let killed = lock_tests::eventually_async(3 * DEADLINE, "another replica waits", || async {
        let run = replicas.in_the_middle().await;
        let journal = replicas.journal();
        let mut others = journal
            .0
            .iter()
            .filter(|entry| entry.replica != run.replica);
        others
            .any(|entry| entry.tick == run.tick && entry.what == "asks")
            .then_some(run)
    })
    .await;
    replicas.kill(&killed.replica);
    let is_same_tick = |run: &Run| run.tick == killed.tick && run.succeeded.is_some();
    let taken_over = replicas.run("the tick is taken over", is_same_tick).await;
    assert!(taken_over.began >= killed.asked + Duration::from_millis(2500));
    replicas.journal().assert_no_overlap();
}

#[tokio::test]
async fn a_replica_that_was_paused_for_longer_than_its_ttl_stops_its_job() {
    let mut replicas = three_replicas(&[JOB, SHORT_TTL]).await;
    let paused = replicas.in_the_middle().await;
    replicas.process(&paused.replica).pause();
    let next = next(&replicas, &paused).await;
    replicas.process(&paused.replica).resume();
    eventually(DEADLINE, "the replica reports the loss", || {
        let journal = replicas.journal();
        journal.has(&paused.replica, paused.tick, "fails: the lock")
            || journal.has(&paused.replica, paused.tick, "fails: lock")
    })
    .await;
    // It takes part again.
    eventually(DEADLINE, "the replica asks for a later tick", || {
        let journal = replicas.journal();
        let mut entries = journal.0.iter();
        entries.any(|entry| entry.replica == paused.replica && entry.tick > next.tick)
    })
    .await;
    let journal = replicas.journal();
    journal.assert_no_overlap();
    let stopped = journal
        .runs()
        .into_iter()
        .find(|run| run.asked == paused.asked);
    assert_eq!(stopped.expect("the run").succeeded, None);
}

#[tokio::test]
async fn a_job_continues_after_a_pause_that_is_shorter_than_its_ttl() {
    let mut replicas = three_replicas(&[JOB, LONG_TTL]).await;
    let paused = replicas.in_the_middle().await;
    replicas.process(&paused.replica).pause();
    eventually(DEADLINE, "the others skip the next tick", || {
        let journal = replicas.journal();
        let mut entries = journal.0.iter();
        entries.any(|entry| entry.tick > paused.tick && entry.what == "skips")
    })
    .await;
    replicas.process(&paused.replica).resume();
    let is_done = |run: &Run| run.asked == paused.asked && run.is_recorded;
    replicas.run("the job succeeds", is_done).await;
    next(&replicas, &paused).await;
    replicas.journal().assert_no_overlap();
}

#[tokio::test]
async fn a_stopped_replica_finishes_its_job_and_releases_its_lock() {
    let mut replicas = three_replicas(&[JOB, LONG_TTL]).await;
    let stopped = replicas.in_the_middle().await;
    assert_eq!(replicas.stop(&stopped.replica).await, Some(0));
    let is_done = |run: &Run| run.asked == stopped.asked && run.succeeded.is_some();
    replicas.run("the job succeeds", is_done).await;
    next(&replicas, &stopped).await;
    replicas.journal().assert_no_overlap();
}

#[tokio::test]
async fn without_grace_the_job_is_stopped_and_its_lock_is_released() {
    let mut replicas = three_replicas(&[JOB, LONG_TTL, ["--grace", "0"]]).await;
    let stopped = replicas.in_the_middle().await;
    assert_eq!(replicas.stop(&stopped.replica).await, Some(1));
    let next = next(&replicas, &stopped).await;
    assert_ne!(next.replica, stopped.replica);
    replicas.journal().assert_no_overlap();
}

#[tokio::test]
async fn a_replica_whose_clock_is_an_hour_behind_skips_every_tick() {
    let mut replicas = three_replicas(&[]).await;
    replicas
        .run("a run is recorded", |run| run.is_recorded)
        .await;
    let clock = WallClock::new();
    clock.set(-3600);
    let late = replicas.start_another(|command| clock.apply_to(command));
    eventually(DEADLINE, "the late replica skips", || {
        let journal = replicas.journal();
        let skips = journal.0.iter().filter(|entry| {
            let is_late = entry.replica == late;
            assert!(!is_late || entry.what != "begins", "{entry:?}");
            is_late && entry.what == "skips"
        });
        skips.count() >= 3
    })
    .await;
}

mod heavy {
    use super::*;
    use lock_tests::{Disk, RedisServer, effort};
    use tokio::time::sleep;

    /// Kills and pauses replicas and servers at random. At most two of the five servers are down at a time.
    async fn disturb(replicas: &mut Replicas) {
        let names = replicas.names();
        let name = &names[fastrand::usize(..names.len())];
        match fastrand::u32(..4) {
            0 => {
                replicas.kill(name);
                replicas.start_another(|_| {});
            }
            1 => {
                replicas.process(name).pause();
                sleep(Duration::from_secs(3)).await;
                replicas.process(name).resume();
            }
            _ => {
                let servers = replicas.fleet().servers();
                let first = fastrand::usize(..servers.len());
                let paused = [&servers[first], &servers[(first + 1) % servers.len()]];
                let paused: Vec<_> = paused
                    .into_iter()
                    .filter(|server| server.is_running())
                    .collect();
                paused.iter().copied().for_each(RedisServer::pause);
                sleep(Duration::from_millis(fastrand::u64(..2000))).await;
                paused.into_iter().for_each(RedisServer::resume);
            }
        }
        sleep(Duration::from_millis(fastrand::u64(..500))).await;
    }

    async fn ten_replicas(arguments: &[&str], period: Option<Duration>) {
        let servers = (0..5).map(|_| RedisServer::options().append_only("always"));
        let mut replicas = Replicas::start(Fleet::of(servers), 10, arguments).await;
        replicas
            .run("a run is recorded", |run| run.is_recorded)
            .await;
        for round in 0..12 * effort() {
            disturb(&mut replicas).await;
            if round == 6 {
                // It has no vote for a minute, but keeps its records.
                replicas.fleet().servers()[0].restart(Disk::Keep).await;
            }
        }
        let last = replicas.journal().runs().len();
        eventually(DEADLINE * 2, "the job continues", || {
            let runs = replicas.journal().runs();
            runs.len() > last + 2 && runs.iter().filter(|run| run.is_recorded).count() > 5
        })
        .await;
        let journal = replicas.journal();
        journal.assert_no_overlap();
        let repeated = journal.assert_documented(period);
        let recorded = journal.runs().iter().filter(|run| run.is_recorded).count();
        println!("{recorded} runs are recorded, {repeated} were repeated");
    }

    #[tokio::test]
    async fn each_second_run_for_a_tick_has_a_documented_cause() {
        ten_replicas(&["--job", "100", "--ttl", "2000"], None).await;
    }

    #[tokio::test]
    async fn each_second_run_in_a_period_has_a_documented_cause() {
        let arguments = ["--job", "100", "--ttl", "2000", "--every", "2000"];
        ten_replicas(&arguments, Some(Duration::from_secs(2))).await;
    }
}
