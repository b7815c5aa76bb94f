//! The log tells an operator whether a job ran, and what happens after a failure.

use super::support::*;
use lock_runtime::{LockError, distributed_lock};
use lock_tests::logs;
use tokio::spawn;
use tokio::time::sleep;

#[track_caller]
fn assert_logged(message: &str, expected: &[&[&str]]) {
    let lines = logged(&format!("message={message}"));
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, parts) in lines.iter().zip(expected) {
        assert!(
            parts.iter().all(|part| line.contains(part)) && !line.contains("secret"),
            "{line}: {parts:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cron_run_is_logged_on_the_replica_that_runs_it() {
    logs::capture();
    set_clock(time("01 03:20"));
    start(|locks| {
        let job = locks.lock("secret").name("billing").cron("0 3 * * *");
        spawn(locks.repeat(move || job.clone().run(|_| work())))
    });
    until("02 12:00").await;
    let (first, second) = ("due=2025-01-01T03:00:00Z", "due=2025-01-02T03:00:00Z");
    assert_logged(
        "job started",
        &[
            &[
                "INFO",
                "billing",
                first,
                "late catch-up without an earlier record",
            ],
            &[second, "on schedule"],
        ],
    );
    assert_logged(
        "job succeeded",
        &[&["INFO", "billing", first, "took=1s"], &[second]],
    );
}

#[tokio::test(start_paused = true)]
async fn a_period_is_due_when_the_last_one_ends_and_short_ones_log_at_debug() {
    logs::capture();
    let hourly = pod().lock("secret").every(HOUR);
    hourly.clone().run(|_| work()).await.unwrap();
    until("01 01:30").await;
    hourly.run(|_| work()).await.unwrap();
    pod()
        .lock("a")
        .every(SECOND * 59)
        .run(|_| work())
        .await
        .unwrap();
    pod()
        .lock("b")
        .cron("*/10 * * * * *")
        .run(|_| work())
        .await
        .unwrap();
    assert_logged(
        "job started",
        &[
            &["INFO", "no earlier record"],
            &["INFO", "T01:00:00Z", "late catch-up"],
            &["DEBUG"],
            &["DEBUG"],
        ],
    );
    assert_logged(
        "job succeeded",
        &[&["INFO"], &["INFO", "T01:00:00Z"], &["DEBUG"], &["DEBUG"]],
    );
}

#[tokio::test(start_paused = true)]
async fn a_success_counts_its_inner_jobs() {
    logs::capture();
    let outer = pod().lock("all").every(DAY).run(|_| async {
        for _ in 0..20 {
            drop(pod().lock("no tenant").every(DAY).run(|_| work()).await);
        }
        pod().lock("not a job").run(|_| work()).await?;
        Ok::<_, LockError>(())
    });
    outer.await.unwrap().unwrap();
    assert_logged(
        "job succeeded",
        &[&["DEBUG"], &["INFO", "inner_ran=1 inner_skipped=19"]],
    );
    assert_logged("inner job skipped", &[&["WARN"]]);
    assert_eq!(logged("WARN").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failure_says_when_this_process_retries() {
    logs::capture();
    set_clock(time("01 03:00"));
    PANICS.set(u32::MAX);
    let locks = pod();
    let job = locks.lock("secret").cron("0 3 * * *");
    spawn(locks.repeat(move || job.clone().run(|_| work())));
    until("01 12:00").await;
    assert_logged(
        "job failed",
        &[&["01T03:20:00Z"], &["01T03:40:00Z"], &["given up"]],
    );
    assert_logged(
        "job started",
        &[&["no earlier record"], &["retry"], &["retry"]],
    );
    assert_logged("job scheduled", &[&["01T03:20:00Z"]]);
    assert_logged("job succeeded", &[]);
}

#[tokio::test(start_paused = true)]
async fn the_run_after_a_successful_retry_is_on_schedule() {
    logs::capture();
    PANICS.set(1);
    let locks = pod();
    let job = locks.lock("secret").every(HOUR);
    spawn(locks.repeat(move || job.clone().run(|_| work())));
    until("01 01:30").await;
    assert_logged(
        "job started",
        &[&["no earlier record"], &["retry"], &["on schedule"]],
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_cron_job_announces_a_second_due_time() {
    logs::capture();
    let locks = pod();
    let each_second = locks.lock("cron").cron("*/1 2 14 * * *");
    let periodic = locks.lock("every").every(HOUR);
    spawn(locks.repeat(move || each_second.clone().run(|_| work())));
    spawn(locks.repeat(move || periodic.clone().run(|_| work())));
    until("01 00:01").await;

    let both = "next=2025-01-01T14:02:00Z then=2025-01-01T14:02:01Z";
    assert_eq!(logged("job scheduled").len(), 2);
    assert_eq!(logged("then="), logged(both));
    assert_eq!(logged(both).len(), 1);
    assert_eq!(logged("WARN"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_job_without_a_result_names_the_loss_of_its_lock() {
    #[distributed_lock(key = "secret:alone", every = "1h", ttl = "30s", max_hold = "1h")]
    async fn alone() {
        sleep(HOUR).await;
    }

    #[distributed_lock(key = "secret:inner", every = "1h", ttl = "30s", max_hold = "1h")]
    #[distributed_lock(key = "secret:outer", ttl = "30s", on_busy = skip)]
    async fn stacked() {
        sleep(HOUR).await;
    }

    #[distributed_lock(key = "secret:slow", every = "1h", max_hold = "2m")]
    async fn slow() -> Option<()> {
        sleep(HOUR).await;
        Some(())
    }

    logs::capture();
    let locks = pod();
    spawn(locks.repeat(alone));
    spawn(locks.repeat(stacked));
    spawn(locks.repeat(slow));
    for key in ["secret:alone", "secret:outer"] {
        sleep(SECOND * 25).await;
        assert!(locks.force_release(key).await.unwrap().is_complete());
    }
    until("01 00:03").await;

    let released = "an operator has released it";
    assert_logged(
        "job failed",
        &[
            &["alone", "was lost", released],
            &["stacked", "was lost", released],
            &["slow", "was lost", "max_hold is over"],
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_that_is_called_outside_repeat_says_so_once() {
    logs::capture();
    let locks = pod();
    let cron = locks.lock("secret:1").name("nightly").cron("0 3 * * *");
    let every = locks.lock("secret:2").name("hourly").every(HOUR);
    let tick = locks.lock("secret:3").name("numbered").tick(7_u64);
    for _ in 0..2 {
        drop(cron.clone().run(|_| work()).await);
        drop(every.clone().run(|_| work()).await);
        drop(tick.clone().run(|_| work()).await);
    }

    let outer = locks.lock("secret:4").name("outer").every(HOUR);
    spawn(locks.repeat(move || {
        let inner = pod().lock("secret:5").name("inner").every(HOUR);
        outer.clone().run(|_| inner.run(|_| work()))
    }));
    until("01 00:01").await;

    assert_eq!(SUCCESSES.get(), 3);
    assert_logged(
        "job called outside `repeat`",
        &[&["INFO", "nightly"], &["INFO", "hourly"]],
    );
}
