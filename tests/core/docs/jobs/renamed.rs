//! A rollout changes a job's key, as in `docs/operations/rollouts.md`. Old and new replicas run side by side.

use crate::jobs::support::*;
use lock_runtime::{LockManager, LockRequest, Once};

type Schedule = fn(LockRequest) -> LockRequest<Once>;

fn replica(key: &'static str, schedule: Schedule) -> LockManager {
    let locks = pod();
    let job = schedule(locks.lock(key));
    tokio::spawn(locks.repeat(move || job.clone().run(|_| work())));
    locks
}

/// Returns when the job has run, until `end`.
async fn roll_out(schedule: Schedule, [from, to, end]: [&str; 3]) -> Vec<String> {
    let old = replica("old", schedule);
    until(from).await;
    let _new = replica("new", schedule);
    until(to).await;
    old.shutdown(MINUTE).await;
    until(end).await;
    begun()
}

const NIGHTLY: Schedule = |lock| lock.cron("0 3 * * *");

#[tokio::test(start_paused = true)]
async fn between_two_catch_up_windows_each_due_time_has_one_run() {
    let runs = roll_out(NIGHTLY, ["01 04:01", "02 02:59", "02 12:00"]).await;
    assert_eq!(runs, ["01 03:00", "02 03:00"]);
}

#[tokio::test(start_paused = true)]
async fn within_a_catch_up_window_the_job_runs_again() {
    let runs = roll_out(NIGHTLY, ["01 03:30", "01 03:40", "01 12:00"]).await;
    assert_eq!(runs, ["01 03:00", "01 03:30"]);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_catch_up_leaves_an_hourly_job_time_for_the_rollout() {
    let hourly: Schedule = |lock| lock.cron("0 * * * *").catch_up(10 * MINUTE);
    let runs = roll_out(hourly, ["01 00:20", "01 00:40", "01 01:30"]).await;
    assert_eq!(runs, ["01 00:00", "01 01:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_periodic_job_runs_again_at_once_and_then_under_both_keys() {
    let runs = roll_out(|lock| lock.every(DAY), ["01 05:00", "02 01:00", "02 12:00"]).await;
    assert_eq!(runs, ["01 00:00", "01 05:00", "02 00:00", "02 05:00"]);
}

#[tokio::test(start_paused = true)]
async fn the_old_key_as_an_additional_lock_does_not_help() {
    let _old = replica("old", NIGHTLY);
    until("01 03:30").await;

    let locks = pod();
    let job = NIGHTLY(locks.lock("new"));
    let ran = job.run(|_| locks.lock("old").run(|_| work()));
    ran.await.unwrap().unwrap();
    assert_eq!(begun(), ["01 03:00", "01 03:30"]);
}
