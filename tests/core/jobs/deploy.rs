//! A job can stop early for a shutdown, and the log says how that run has ended.

use super::support::*;
use lock_runtime::{Lease, LockManager, LockRequest, Once, Repeat};
use lock_tests::logs;
use std::sync::Arc;
use std::time::Duration;
use tokio::spawn;
use tokio::time::{Instant, sleep, timeout};

pub(super) const GRACE: Duration = Duration::from_secs(25);

pub(super) fn nightly(locks: &LockManager) -> LockRequest<Once> {
    locks.lock("secret").name("mailing").cron("0 3 * * *")
}

/// Takes one second for each item, and checks for a shutdown between them.
async fn process(lease: Arc<Lease>, items: u32) -> anyhow::Result<()> {
    for item in 0..items {
        anyhow::ensure!(!lease.is_shutting_down(), "stopped before item {item}");
        sleep(SECOND).await;
    }
    Ok(())
}

pub(super) fn repeat(locks: &LockManager, items: u32) -> Repeat {
    let job = nightly(locks);
    locks.repeat(move || {
        let run = job.clone().run(move |lease| process(lease, items));
        async { run.await? }
    })
}

/// The lines that begin and end a run, and all warnings and errors.
#[track_caller]
pub(super) fn assert_lines(expected: &[&[&str]]) {
    let log = logs::captured();
    let is_relevant = |line: &&str| {
        !line.contains("job scheduled")
            && (line.contains("message=job ") || line.starts_with(['W', 'E']))
    };
    let lines: Vec<_> = log.lines().filter(is_relevant).collect();
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, parts) in lines.iter().zip(expected) {
        let has_parts = parts.iter().all(|part| line.contains(part));
        assert!(has_parts && !line.contains("secret"), "{line}: {parts:?}");
    }
}

pub(super) fn at_the_due_time() -> LockManager {
    logs::capture();
    set_clock(time("01 03:00"));
    pod()
}

#[tokio::test(start_paused = true)]
async fn a_lease_reports_the_start_of_a_shutdown_while_it_is_still_held() {
    let locks = pod();
    let lease = locks.lock("k").acquire().await.unwrap();
    assert!(timeout(MINUTE, lease.shutting_down()).await.is_err());
    assert!(!lease.is_shutting_down());
    let (report, ()) = tokio::join!(locks.shutdown(GRACE), async {
        lease.shutting_down().await;
        assert!(lease.is_shutting_down() && !lease.is_lost());
        lease.release().await.unwrap();
    });
    assert_eq!(report.stopped, 0);
}

#[tokio::test(start_paused = true)]
async fn another_replica_takes_over_a_job_that_stops_for_a_shutdown() {
    let old = at_the_due_time();
    spawn(repeat(&old, 100));
    sleep(SECOND).await;
    spawn(repeat(&pod(), 100));
    sleep(SECOND * 19 / 2).await;
    let began = Instant::now();
    assert_eq!(old.shutdown(GRACE).await.stopped, 0);
    assert!(began.elapsed() <= SECOND);
    // The process exits now, so the line must already be there.
    assert_eq!(logged("stopped before item 11").len(), 1);
    sleep(SECOND * 101).await;
    let mut lines = logged("message=job s");
    lines.retain(|line| !line.contains("job scheduled"));
    assert_eq!(lines.len(), 4, "{lines:#?}");
    assert!(lines.iter().all(|line| line.starts_with("INFO")));
    assert_eq!(logged("reason=\"takeover\"").len(), 1, "{lines:#?}");
    assert_eq!(logged("job succeeded").len(), 1, "{lines:#?}");
    assert_eq!([logged("WARN"), logged("ERROR")].concat(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_line_of_a_closure_that_returns_late() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    spawn(locks.repeat(move || {
        let run = job.clone().run(|lease| process(lease, 100));
        async {
            let result = run.await;
            sleep(SECOND / 2).await;
            result?
        }
    }));
    sleep(SECOND).await;
    locks.shutdown(GRACE).await;
    assert_lines(&[&["job started"], &["INFO", "stopped before item"]]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_after_the_catch_up_window_is_an_error_that_names_the_command() {
    let locks = at_the_due_time();
    spawn(repeat(&locks, 10_000));
    until("01 04:30").await;
    locks.shutdown(GRACE).await;
    assert_lines(&[
        &["job started"],
        &["WARN", "took longer than catch_up"],
        &["ERROR", "lockctl rerun", "stopped before item"],
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_after_the_next_due_time_is_an_error_even_without_repeat() {
    let locks = at_the_due_time();
    let job = locks.lock("secret").cron("* * * * *");
    spawn(job.run(|lease| process(lease, 100)));
    sleep(SECOND * 70).await;
    locks.shutdown(GRACE).await;
    assert_lines(&[
        &["INFO", "outside `repeat`"],
        &["job started"],
        &["WARN", "took longer than catch_up"],
        &["ERROR", "lockctl rerun KEY", "`key` argument"],
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_during_a_shutdown_is_still_an_error() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    spawn(locks.repeat(move || {
        job.clone().run(async |lease| {
            lease.shutting_down().await;
            PANICS.set(1);
            work().await;
        })
    }));
    sleep(SECOND).await;
    locks.shutdown(GRACE).await;
    assert_lines(&[&["job started"], &["ERROR", "job failed", "by the test"]]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_before_the_shutdown_is_still_an_error() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    spawn(locks.repeat(move || {
        let run = job
            .clone()
            .run(async |_| Err::<(), _>(anyhow::anyhow!("no address")));
        async {
            let result = run.await;
            sleep(SECOND * 2).await;
            result?
        }
    }));
    sleep(SECOND * 3 / 2).await;
    locks.shutdown(GRACE).await;
    assert_lines(&[&["job started"], &["ERROR", "job failed", "no address"]]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_waited_for_the_success_of_the_previous_one_is_no_takeover() {
    logs::capture();
    set_clock(time("01 03:00"));
    TAKES.set(SECOND * 70);
    start(|locks| {
        let job = locks.lock("secret").cron("* * * * *");
        spawn(locks.repeat(move || job.clone().run(|_| work())))
    });
    sleep(MINUTE * 4).await;
    assert!(logged("late catch-up").len() >= 3, "{}", logs::captured());
    assert_eq!(logged("takeover"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_finishes_on_cancel_and_its_nested_lock_see_a_shutdown() {
    #[lock_runtime::distributed_lock(key = "outer", on_cancel = finish, lease = lease)]
    async fn outer() -> anyhow::Result<bool> {
        let inner = lock_runtime::installed()?.lock("inner");
        inner.run(async |lease| lease.shutting_down().await).await?;
        Ok(lease.is_shutting_down())
    }

    let locks = pod();
    let call = spawn(locks.scope(outer()));
    sleep(SECOND).await;
    assert!(!call.is_finished());
    assert_eq!(locks.shutdown(GRACE).await.stopped, 0);
    assert!(call.await.unwrap().unwrap());
}
