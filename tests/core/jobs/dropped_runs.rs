//! The log says how a run has ended if `repeat` is dropped, or does not see that end.

use super::deploy::{GRACE, assert_lines, at_the_due_time, nightly, repeat};
use super::support::*;
use std::future::pending;
use tokio::spawn;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn dropping_repeat_during_a_run_advises_spawning_it() {
    let locks = at_the_due_time();
    timeout(SECOND * 5, repeat(&locks, 30)).await.unwrap_err();
    assert_lines(&[&["job started"], &["WARN", "mailing", "spawn", "took=5s"]]);
}

#[tokio::test(start_paused = true)]
async fn dropping_repeat_between_runs_logs_nothing() {
    let locks = at_the_due_time();
    timeout(MINUTE, repeat(&locks, 30)).await.unwrap_err();
    assert_lines(&[&["job started"], &["job succeeded"]]);
}

#[tokio::test(start_paused = true)]
async fn dropping_repeat_during_a_shutdown_gives_no_advice() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    let repeating = spawn(locks.repeat(move || job.clone().run(|_| pending::<()>())));
    sleep(SECOND).await;
    tokio::join!(locks.shutdown(GRACE), async {
        sleep(SECOND).await;
        repeating.abort();
    });
    assert_lines(&[&["job started"], &["INFO", "stopped for a shutdown"]]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_its_closure_cancels_is_a_failure_without_advice() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    spawn(locks.repeat(move || timeout(SECOND, job.clone().run(|_| pending::<()>()))));
    sleep(MINUTE).await;
    assert_lines(&[&["job started"], &["ERROR", "job failed", "Elapsed"]]);
}

#[tokio::test(start_paused = true)]
async fn each_run_of_a_job_that_a_closure_calls_twice_has_an_end() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    spawn(locks.repeat(move || {
        let job = job.clone();
        async move {
            drop(job.clone().run(async |_| Err::<(), ()>(())).await);
            job.run(|_| work()).await
        }
    }));
    sleep(MINUTE).await;
    assert_lines(&[
        &["job started"],
        &["INFO", "without success", "failed"],
        &["job started"],
        &["job succeeded"],
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_run_outside_repeat_logs_how_it_ended() {
    let locks = at_the_due_time();
    let job = nightly(&locks);
    drop(job.clone().run(async |_| Err::<(), ()>(())).await);
    drop(timeout(SECOND, job.clone().run(|_| pending::<()>())).await);
    PANICS.set(1);
    spawn(job.clone().run(|_| work())).await.unwrap_err();
    drop(job.max_hold(MINUTE).run(|_| pending::<()>()).await);
    let ends = logged("job ended without success");
    assert_eq!(logged("job started").len(), 4);
    assert_eq!(ends.len(), 4, "{ends:#?}");
    for (line, outcome) in ends.iter().zip(["failed", "cancelled", "panicked", "lost"]) {
        assert!(line.starts_with("INFO") && line.contains(outcome), "{line}");
    }
}
