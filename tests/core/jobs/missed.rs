//! Which due times a starting replica logs as missed. Time is paused.

use super::support::*;
use lock_runtime::LockManager;
use lock_tests::logs;

fn repeat_nightly(locks: &LockManager) {
    let job = locks.lock("job").cron("0 3 * * *");
    tokio::spawn(locks.repeat(move || job.clone().run(|_| work())));
}

#[tokio::test(start_paused = true)]
async fn a_run_that_outlasts_its_window_is_not_missed() {
    logs::capture();
    set_clock(time("01 02:00"));
    repeat_nightly(&pod());
    until("02 02:00").await;

    TAKES.set(3 * HOUR);
    until("02 05:00").await;
    repeat_nightly(&pod());
    until("02 07:00").await;
    assert_eq!(SUCCESSES.get(), 2);
    assert_eq!(logged("job missed"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_long_absence_is_summarized() {
    logs::capture();
    let hourly = || pod().lock("job").cron("0 * * * *").run(|_| work());
    hourly().await.unwrap();

    until("03 00:00").await;
    tokio::spawn(pod().repeat(hourly));
    until("03 00:01").await;
    assert_eq!(logged("job missed a due time").len(), 32);
    let summary = logged("job missed further due times").concat();
    assert!(summary.contains("from=2025-01-02T09:00:00Z"), "{summary}");
}
