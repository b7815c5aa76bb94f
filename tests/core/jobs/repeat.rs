//! When `repeat` calls its closure.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager, LockRequest, Once, Repeat, distributed_lock};
use lock_tests::{DEADLINE, Fleet, eventually, logs, stays};
use std::assert_matches;
use std::time::{Duration, SystemTime};
use tokio::{spawn, time::sleep};

fn repeat(locks: &LockManager, schedule: impl Fn(LockRequest) -> LockRequest<Once>) -> Repeat {
    let job = schedule(locks.lock("job").ttl(TTL));
    locks.repeat(move || job.clone().run(|_| work()))
}

fn nightly(locks: &LockManager) -> Repeat {
    repeat(locks, |lock| lock.cron("0 3 * * *"))
}

#[tokio::test(start_paused = true)]
async fn a_rollout_does_not_move_a_period() {
    let main = |locks: &LockManager| spawn(repeat(locks, |lock| lock.every(DAY)));
    let old = start(main);
    until("01 21:00").await;
    stop(old).await;
    let old = start(main);
    until("03 22:00").await;
    assert_eq!(begun(), ["01 00:00", "02 00:00", "03 00:00"]);
    stop(old).await;
    start(main);
    until("05 01:00").await;
    assert_eq!(
        begun(),
        ["03 22:00", "05 00:00"],
        "a run may be early by a tenth"
    );
}

#[tokio::test(start_paused = true)]
async fn attempts_are_spread_over_the_period() {
    PANICS.set(3);
    spawn(repeat(&pod(), |lock| lock.every(HOUR)).attempts(2));
    until("01 02:45").await;
    assert_eq!(
        begun(),
        ["01 00:00", "01 00:30", "01 01:00", "01 01:30", "01 02:30"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_job_leaves_no_backlog() {
    logs::capture();
    TAKES.set(MINUTE * 90);
    spawn(repeat(&pod(), |lock| lock.cron("0 8-16 * * *")));
    until("01 23:00").await;
    assert_eq!(
        begun(),
        [
            "01 08:00", "01 09:30", "01 11:00", "01 12:30", "01 14:00", "01 15:30"
        ]
    );
    assert_eq!(
        logged("job missed a due time").len(),
        3,
        "10:00, 13:00 and 16:00"
    );
    assert_ne!(logged("took longer than catch_up"), [] as [String; 0]);
}

#[tokio::test(start_paused = true)]
async fn it_follows_a_clock_that_is_set() {
    spawn(nightly(&pod()));
    sleep(MINUTE).await;
    set_clock(time("20 12:00"));
    sleep(MINUTE).await;
    set_clock(time("01 02:59"));
    until("01 05:00").await;
    set_clock(time("02 02:59"));
    until("02 05:00").await;
    assert_eq!(begun(), ["01 03:00", "02 03:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_pod_logs_the_next_due_time_and_the_missed_ones() {
    let old = start(|locks| spawn(nightly(locks)));
    until("01 12:00").await;
    stop(old).await;
    until("03 12:00").await;
    logs::capture();
    spawn(nightly(&pod()));
    until("04 12:00").await;
    let times = |text| {
        logged(text)
            .iter()
            .map(|line| line[line.len() - 12..].to_owned())
            .collect::<Vec<_>>()
    };
    let scheduled = "next=2025-01-04T03:00:00Z then=2025-01-05T03:00:00Z";
    assert_eq!(logged(scheduled).len(), 1);
    assert_eq!(times("job missed"), ["02T03:00:00Z", "03T03:00:00Z"]);
}

#[tokio::test(start_paused = true)]
async fn attempts_count_for_each_job_of_a_closure() {
    #[distributed_lock(
        key = "failing",
        ttl = "30s",
        cron = "@daily",
        max_hold = "30d",
        name = "failing"
    )]
    async fn failing() -> anyhow::Result<()> {
        work().await;
        anyhow::bail!("no database")
    }
    #[distributed_lock(key = "frequent", ttl = "30s", cron = "*/25 * * * *", max_hold = "30d")]
    async fn frequent() -> anyhow::Result<()> {
        work().await;
        Ok(())
    }
    logs::capture();
    spawn(pod().repeat(|| async {
        failing().await?;
        frequent().await
    }));
    until("01 00:59").await;
    assert_eq!(
        begun(),
        [
            "01 00:00", "01 00:00", "01 00:20", "01 00:25", "01 00:40", "01 00:50"
        ]
    );
    assert_eq!(logged("no database").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_closure_that_fails_before_its_job_is_called_again() {
    logs::capture();
    let locks = pod();
    let (job, mut calls) = (locks.lock("job").ttl(TTL).cron("@daily"), 0);
    spawn(locks.repeat(move || {
        calls += 1;
        let job = job.clone();
        async move {
            anyhow::ensure!(calls > 4, "no database");
            Ok(job.run(|_| work()).await?)
        }
    }));
    sleep(HOUR).await;
    assert_eq!(begun(), ["01 00:00"]);
    assert!(logged("before it reached a job")[0].contains("no database"));
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_ahead_of_the_nodes_does_not_end_it() {
    logs::capture();
    set_clock(SystemTime::now() + DAY);
    spawn(repeat(&pod(), |lock| lock.cron("@hourly")));
    sleep(MINUTE).await;
    assert_ne!(logged("later than the clocks"), [] as [String; 0]);
    set_clock(time("01 00:00"));
    sleep(MINUTE).await;
    assert_eq!(begun(), ["01 00:00"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_end_it() {
    #[distributed_lock(key = "job", ttl = "30s", every = Duration::ZERO, max_hold = "30d", name = "job")]
    async fn hides_its_error() {}
    assert_matches!(
        pod().repeat(hides_its_error).await,
        Err(LockError::InvalidTtl { .. })
    );
    assert_matches!(
        repeat(&pod(), |lock| lock.tick(1)).await,
        Err(LockError::InvalidCall { .. })
    );
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_it_after_the_running_call() {
    let locks = pod();
    let task = spawn(nightly(&locks));
    until("01 03:00").await;
    sleep(SECOND / 2).await;
    assert_eq!(locks.shutdown(MINUTE).await.stopped, 0);
    task.await
        .expect("no panic")
        .expect("a shutdown is no error");
    assert_eq!(SUCCESSES.get(), 1);
}

#[tokio::test]
async fn it_reads_the_last_run_and_then_only_asks_for_requests_while_no_job_is_due() {
    logs::capture();
    let fleet = Fleet::start(1);
    let server = &fleet.servers()[0];
    let locks = fleet
        .builder()
        .node_timeout(10 * SECOND)
        .wall_clock(|| time("01 12:00"))
        .build()
        .expect("valid");
    lock_tests::ready(&locks).await;
    server.reset_command_stats();
    spawn(nightly(&locks));
    eventually(DEADLINE, "it has started", || {
        !logged("job scheduled").is_empty() && !server.keys("*:lock-runs").is_empty()
    })
    .await;
    // The lock, the four keys next to it, the recent runs, and the requests for runs.
    let sent = server.command_stats();
    assert_matches!(sent.get("pttl"), Some(6..=7), "{sent:?}");
    server.reset_command_stats();
    stays(SECOND / 2, "no key of the job is read or written", || {
        let sent = server.command_stats();
        let has_script = ["eval", "evalsha"].iter().any(|it| sent.contains_key(*it));
        !has_script && sent.get("pttl") <= Some(&1)
    })
    .await;
}

/// Renewals use the same connection, so they must not wait behind the reads of all jobs.
#[tokio::test]
async fn only_256_jobs_read_their_last_run_at_a_time() {
    logs::capture();
    let fleet = Fleet::start(1).behind_proxies();
    let server = &fleet.servers()[0];
    let locks = fleet.builder().node_timeout(10 * SECOND);
    let locks = locks.wall_clock(|| time("01 12:00")).build().unwrap();
    lock_tests::ready(&locks).await;
    server.reset_command_stats();
    let reads = || server.command_stats().get("get").copied().unwrap_or(0);
    let start_jobs = async {
        for job in 0..300 {
            let job = locks.lock(format!("job:{job}")).ttl(TTL).cron("0 3 * * *");
            spawn(locks.repeat(move || job.clone().run(|_| work())));
        }
        eventually(DEADLINE, "the first jobs read", || reads() >= 256).await;
        stays(SECOND / 2, "the other jobs wait", || reads() == 256).await;
    };
    let fault = lock_tests::NodeFault::AnswersHeld;
    fleet.with_fault(fault, 0..1, start_jobs).await;
    eventually(DEADLINE, "all jobs have read", || {
        logged("job scheduled").len() == 300 && reads() >= 5 * 300
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_for_the_release_without_calling_the_job() {
    let (locks, second) = (
        lock_runtime::LockManager::in_memory(),
        std::time::Duration::from_secs(1),
    );
    let job = locks.lock("job").every(3600 * second);
    let holder = tokio::spawn(job.clone().run(|_| std::future::pending::<()>()));
    tokio::time::sleep(second).await;
    let (sender, mut calls) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(locks.repeat(move || {
        let (sender, call) = (sender.clone(), job.clone().run(|_| async {}));
        async move { sender.send(call.await.is_ok()).unwrap() }
    }));
    tokio::time::sleep(120 * second).await;
    assert_eq!((calls.try_recv(), calls.len()), (Ok(false), 0));
    holder.abort();
    let takeover = tokio::time::timeout(2 * second, calls.recv());
    assert_eq!(takeover.await, Ok(Some(true)));
}
