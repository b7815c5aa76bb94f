//! No job is skipped for days in silence, and none runs again because its record has ended.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager, Tick};
use lock_tests::{Fleet, logs};
use std::assert_matches;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::sleep;

async fn tick(locks: &LockManager, tick: impl Into<Tick>) -> Result<(), LockError> {
    locks
        .lock("job")
        .ttl(TTL)
        .tick(tick)
        .run(|_| async {})
        .await
}

async fn every(locks: &LockManager, every: Duration) -> Result<(), LockError> {
    locks
        .lock("job")
        .name("frequent")
        .ttl(TTL)
        .every(every)
        .run(|_| async {})
        .await
}

fn last_run(result: Result<(), LockError>) -> lock_runtime::LastRun {
    match result {
        Err(LockError::AlreadyDone { last_run, .. }) => *last_run,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_monthly_tick_that_is_asked_for_each_day_runs_once() {
    let locks = pod();
    tick(&locks, 202_501).await.expect("a new tick");
    for day in 1..=31 {
        sleep(DAY).await;
        assert_eq!(last_run(tick(&locks, 202_501).await).age, DAY * day);
    }
}

#[tokio::test]
async fn a_full_server_extends_a_record_and_keeps_its_age() {
    let fleet = Fleet::start(1);
    let (server, locks) = (&fleet.servers()[0], fleet.patient_manager().await);
    every(&locks, HOUR).await.expect("a new period");
    server.set_config("maxmemory", "1");
    for _ in 0..2 {
        let last = last_run(every(&locks, DAY * 10).await);
        assert!(last.age < HOUR && last.due_in > Some(DAY * 8), "{last}");
    }
    assert!(
        server
            .keys("*job*")
            .iter()
            .any(|key| server.pttl(key) > 19 * 86_400_000)
    );
}

#[tokio::test(start_paused = true)]
async fn a_tick_in_another_unit_is_an_error() {
    let locks = pod();
    tick(&locks, time("01 00:00")).await.expect("a new tick");
    let error = tick(&locks, 1_735_693_200).await.expect_err("seconds");
    assert_matches!(error, LockError::InvalidTick { .. });
    assert!(error.to_string().contains("it is 1735693200, but the job has succeeded for 1735689600000 (2025-01-01T00:00:00Z); pass"), "{error}");
    last_run(tick(&locks, time("01 00:00") - DAY * 999).await);
    locks.clear_last_run("job").await.expect("free");
    tick(&locks, 1_735_693_200).await.expect("cleared");
    last_run(tick(&locks, 5).await);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_share_a_key_are_named_once() {
    logs::capture();
    let locks = pod();
    every(&locks, MINUTE * 5).await.expect("a new period");
    for (locks, name) in [
        (&locks, "nightly"),
        (&locks, "nightly"),
        (&pod(), "elsewhere"),
    ] {
        last_run(
            locks
                .lock("job")
                .name(name)
                .ttl(TTL)
                .every(DAY)
                .run(|_| work())
                .await,
        );
    }
    let [here, elsewhere] = &logged("share a key")[..] else {
        panic!("{}", logs::captured())
    };
    assert!(
        here.contains("nightly (every 1d)") && here.contains("frequent (every 5m)"),
        "{here}"
    );
    assert!(here.starts_with("WARN") && elsewhere.starts_with("INFO"));
    assert!(
        elsewhere.contains("elsewhere (every 1d)") && elsewhere.contains("(every 5m)"),
        "{elsewhere}"
    );
}

#[tokio::test(start_paused = true)]
async fn moving_a_schedule_to_an_earlier_time_is_no_warning() {
    logs::capture();
    let run = |cron| pod().lock("job").cron(cron).run(|_| work());
    set_clock(time("01 03:00"));
    run("0 3 * * *").await.expect("due");
    until("01 03:10").await;
    for _ in 0..2 {
        last_run(run("30 2 * * *").await);
    }
    assert_eq!(logged("WARN"), [""; 0]);
    let [line] = &logged("share a key")[..] else {
        panic!("{}", logs::captured())
    };
    assert!(line.starts_with("INFO") && line.contains("has changed"));
}

#[tokio::test(start_paused = true)]
async fn another_schedule_that_outlasts_a_rollout_is_a_second_job() {
    logs::capture();
    let (one, other) = (pod(), pod());
    let nightly = other.lock("job").name("nightly").every(DAY);
    for (pause, warnings) in [(MINUTE * 10, 0), (MINUTE * 10, 0), (HOUR, 1)] {
        sleep(pause).await;
        every(&one, MINUTE * 5).await.expect("a new period");
        last_run(nightly.clone().run(|_| work()).await);
        assert_eq!(logged("two jobs share a key").len(), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_replica_does_not_warn_during_the_rollout_of_a_new_schedule() {
    logs::capture();
    let old = pod();
    for _ in 0..2 {
        sleep(DAY).await;
        every(&old, HOUR).await.expect("a new period");
        sleep(MINUTE * 30).await;
        every(&pod(), MINUTE).await.expect("a new period");
        last_run(every(&old, HOUR).await);
    }
    assert_eq!(logged("WARN"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_tick_from_a_clock_is_reported_once() {
    logs::capture();
    let locks = pod();
    for (micros, warnings) in [(100_000, 0), (200_000, 0), (300_001, 1), (400_001, 1)] {
        tick(&locks, time("01 00:00") + Duration::from_micros(micros))
            .await
            .expect("a new tick");
        assert_eq!(logged("looks like the current time").len(), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn due_in_is_the_earliest_start_after_an_early_run() {
    let locks = pod();
    every(&locks, HOUR).await.expect("a new period");
    sleep(MINUTE * 55).await;
    every(&locks, HOUR).await.expect("a little early");
    assert_eq!(
        last_run(every(&locks, HOUR).await).due_in,
        Some(MINUTE * 59)
    );
    let inspected = locks.inspect("job").await.expect("a key").last_run;
    assert_eq!(inspected.and_then(|last| last.due_in), Some(MINUTE * 59));
    sleep(MINUTE * 59).await;
    every(&locks, HOUR).await.expect("due");
}

#[tokio::test(start_paused = true)]
async fn a_job_is_overdue_after_one_missed_run_even_for_a_new_pod() {
    lock_tests::require_own_process();
    let metrics = metrics_exporter_prometheus::PrometheusBuilder::new()
        .install_recorder()
        .expect("the first one");
    let assert_overdue = |name: &str, at| {
        let seconds = time(at)
            .duration_since(UNIX_EPOCH)
            .expect("after 1970")
            .as_secs();
        let all = metrics.render();
        assert!(
            all.contains(&format!(
                "lock_job_overdue_timestamp_seconds{{name=\"{name}\"}} {seconds}"
            )),
            "{at}: {all}"
        );
    };
    let main = |locks: &LockManager| {
        let job = locks
            .lock("nightly")
            .name("nightly")
            .ttl(TTL)
            .cron("0 3 * * *");
        tokio::spawn(locks.repeat(move || job.clone().run(|_| work())))
    };
    let locks = pod();
    let failing = locks
        .lock("job")
        .name("frequent")
        .ttl(TTL)
        .every(DAY)
        .run(|_| async { Err::<(), ()>(()) });
    assert_matches!(failing.await, Ok(Err(())));
    assert_overdue("frequent", "01 01:00");
    every(&locks, DAY).await.expect("a new period");
    assert_overdue("frequent", "02 06:00");
    let old = start(main);
    until("01 01:00").await;
    assert_overdue("nightly", "01 04:00");
    until("01 12:00").await;
    assert_overdue("nightly", "02 04:00");
    stop(old).await;
    until("02 12:00").await;
    start(main);
    sleep(MINUTE).await;
    assert_overdue("nightly", "02 04:00");

    let short = locks.lock("short").name("short").every(MINUTE * 5);
    short.run(|_| async {}).await.expect("due");
    assert_overdue("short", "02 12:11");

    // A run that ends after the next due time does not count for that one.
    let slow = locks.lock("slow").name("slow").cron("0 * * * *");
    slow.run(|_| sleep(HOUR)).await.expect("due");
    assert_overdue("slow", "02 14:00");
}
