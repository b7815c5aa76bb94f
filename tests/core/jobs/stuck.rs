//! A run that hangs, or that kills its process, shows in the log of every replica that can know about it.

use super::TTL;
use super::support::*;
use lock_runtime::{LockManager, LockRequest, Once};
use lock_tests::{DEADLINE, Fleet, eventually, logs};
use std::future::pending;
use std::sync::mpsc::channel;
use tokio::{spawn, time::sleep};

const OWN: &str = "job is still running";
const OTHER: &str = "job is still locked by the same holder";
const EXPIRED: &str = "expired without a release";

type Schedule = fn(LockRequest) -> LockRequest<Once>;

const EVERY_TWO_MINUTES: [(&str, Schedule); 2] = [
    ("every", |lock| lock.every(MINUTE * 2)),
    ("cron", |lock| lock.cron("*/2 * * * *")),
];

fn lock(locks: &LockManager, name: &'static str) -> LockRequest {
    locks.lock(name).name(name).ttl(TTL)
}

fn start_job(name: &'static str, schedule: impl Fn(LockRequest) -> LockRequest<Once>) {
    let locks = pod();
    let job = schedule(lock(&locks, name));
    spawn(locks.repeat(move || job.clone().run(|_| work())));
}

/// Holds a lock as a process does that is killed: without a renewal or a release.
async fn crash(name: &'static str) {
    let lease = lock(&pod(), name).extend(false).acquire().await.unwrap();
    std::mem::forget(lease);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_outlasts_its_period_is_reported_on_both_replicas_and_not_cancelled() {
    logs::capture();
    TAKES.set(MINUTE * 66);
    for (name, schedule) in EVERY_TWO_MINUTES {
        start_job(name, schedule);
        start_job(name, schedule);
    }
    sleep(SECOND * 115).await;
    assert!(logged("WARN").is_empty(), "{:?}", logged("WARN"));
    until("01 00:03").await;
    for text in [OWN, OTHER] {
        for (name, _) in EVERY_TWO_MINUTES {
            let line = logged(text).into_iter().find(|line| line.contains(name));
            let line = line.unwrap_or_else(|| panic!("{name}: {}", logs::captured()));
            assert!(line.contains("WARN") && line.contains("max_hold"), "{line}");
            let has_elapsed = |seconds| line.contains(&format!("elapsed={seconds}"));
            assert!((120..=150).any(has_elapsed), "{line}");
        }
    }
    let began = std::time::Instant::now();
    until("01 01:07").await;
    let minutes = usize::try_from(began.elapsed().as_secs() / 60).unwrap();
    assert!(logged("job is still").len() <= 4 * (minutes + 2));
    assert_eq!(SUCCESSES.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_a_stuck_job_reports_it() {
    logs::capture();
    let _stuck = lock(&pod(), "job").acquire().await.unwrap();
    let job = lock(&pod(), "job").wait_forever().every(MINUTE);
    spawn(job.run(|_| work()));
    sleep(MINUTE * 2).await;
    assert!(!logged(OTHER).is_empty(), "{}", logs::captured());
}

#[tokio::test(start_paused = true)]
async fn bounded_runs_healthy_runs_and_leaders_are_not_reported() {
    logs::capture();
    TAKES.set(SECOND * 100);
    PANICS.set(3);
    for _ in 0..3 {
        for (name, schedule) in EVERY_TWO_MINUTES {
            start_job(name, schedule);
        }
        start_job("bounded", |lock| lock.max_hold(HOUR).every(MINUTE));
        spawn(pod().lead("leader").ttl(TTL).run(|_| work()));
    }
    let in_test = LockManager::in_memory_all_due();
    spawn(lock(&in_test, "all due").every(MINUTE * 2).run(|_| work()));
    until("01 00:01").await;
    TAKES.set(SECOND * 5);
    until("01 00:20").await;
    for text in [OWN, OTHER, EXPIRED] {
        assert!(logged(text).is_empty(), "{:?}", logged(text));
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_warns_before_it_takes_over_from_a_holder_that_crashed() {
    logs::capture();
    for name in ["repeat", "wait", "lead"] {
        crash(name).await;
    }
    let warned = async |name| logged(EXPIRED).iter().any(|line| line.contains(name));
    let locks = pod();
    let (seen, mut warnings) = tokio::sync::mpsc::unbounded_channel();
    let job = lock(&locks, "repeat").every(HOUR);
    spawn(locks.repeat(move || {
        let seen = seen.clone();
        job.clone()
            .run(async move |_| seen.send(warned("repeat").await))
    }));
    let waits = lock(&locks, "wait").wait(HOUR).every(HOUR);
    let leads = locks.lead("lead").name("lead").ttl(TTL);
    let (repeated, waited, led) = tokio::join!(
        warnings.recv(),
        waits.run(|_| async { Ok::<_, ()>(warned("wait").await) }),
        leads.run(|_| warned("lead"))
    );
    assert!(repeated.unwrap() && waited.unwrap().unwrap() && led.unwrap());
    sleep(HOUR * 3).await;
    assert_eq!(logged(EXPIRED).len(), 3, "later runs are not reported");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_released_late_is_not_a_crash() {
    logs::capture();
    let unrenewed = lock(&pod(), "late").extend(false).acquire().await.unwrap();
    start_job("late", |lock| lock.every(HOUR));
    sleep(TTL * 9 / 10).await;
    drop(unrenewed);
    sleep(HOUR * 2).await;
    assert!(SUCCESSES.get() >= 2);
    assert!(logged(EXPIRED).is_empty(), "{:?}", logged(EXPIRED));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gave_up_waiting_does_not_report_a_crash_later() {
    logs::capture();
    let unrenewed = lock(&pod(), "job").extend(false).acquire().await.unwrap();
    let job = lock(&pod(), "job").wait(TTL * 4 / 5).every(HOUR);
    assert!(job.clone().run(|_| work()).await.unwrap_err().is_busy());
    drop(unrenewed);
    sleep(TTL).await;
    job.run(|_| work()).await.unwrap();
    assert!(logged(EXPIRED).is_empty(), "{:?}", logged(EXPIRED));
}

#[tokio::test(start_paused = true)]
async fn a_dead_holder_is_not_reported_as_hanging() {
    logs::capture();
    crash("job").await;
    start_job("job", |lock| lock.every(TTL * 3 / 5));
    sleep(TTL * 2).await;
    assert_eq!(logged(EXPIRED).len(), 1);
    assert!(logged(OTHER).is_empty(), "{:?}", logged(OTHER));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_that_blocks_its_thread_is_reported_without_the_renewing_thread() {
    logs::capture_through(|| assert_ne!(std::thread::current().name(), Some("lock-runtime")));
    let fleet = Fleet::start(1);
    let job = |locks: &LockManager| locks.lock("job").ttl(DEADLINE / 2).every(SECOND / 10);
    let (start, started) = tokio::sync::oneshot::channel();
    let (end, ended) = channel::<()>();
    let (holder, standby) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let run = spawn(job(&holder).run(move |_| async move {
        start.send(()).unwrap();
        ended.recv()
    }));

    // A standby that started earlier could yield on the worker that the body then blocks, and would never resume.
    started.await.unwrap();
    let job = job(&standby);
    spawn(standby.repeat(move || job.clone().run(|_| pending::<()>())));
    for text in [OWN, OTHER] {
        eventually(DEADLINE, text, || !logged(text).is_empty()).await;
    }
    end.send(()).unwrap();
    run.await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_healthy_run_that_starts_late_is_not_reported() {
    logs::capture();
    TAKES.set(SECOND * 90);
    set_clock(time("01 00:01") + SECOND * 50);
    for _ in 0..2 {
        start_job("late", |lock| lock.cron("*/2 * * * *"));
    }
    until("01 00:10").await;
    assert!(SUCCESSES.get() >= 4);
    assert_eq!(logged("max_hold"), [""; 0]);
}

/// The run of 00:01 hangs. The next due time is the last one before a long gap.
#[tokio::test(start_paused = true)]
async fn a_hang_is_reported_before_a_long_gap_in_the_schedule_ends() {
    logs::capture();
    TAKES.set(DAY);
    set_clock(time("01 00:01") + SECOND * 30);
    start_job("gap", |lock| lock.cron("0-2 0 * * *"));
    start_job("gap", |lock| lock.wait(HOUR).cron("0-2 0 * * *"));
    until("01 00:04").await;
    for text in [OWN, OTHER] {
        assert!(!logged(text).is_empty(), "{text}");
    }
}

/// The standby is busy with another job when the lock is released.
#[tokio::test(start_paused = true)]
async fn a_holder_with_a_shorter_ttl_is_not_reported_as_crashed() {
    logs::capture();
    let old = pod().lock("raised").ttl(TTL / 4).acquire().await.unwrap();
    let locks = pod();
    let jobs = [
        lock(&locks, "raised").every(HOUR),
        lock(&locks, "other").every(MINUTE),
    ];
    TAKES.set(SECOND * 30);
    spawn(locks.repeat(move || {
        let jobs = jobs.clone();
        async move {
            for job in jobs {
                drop(job.run(|_| work()).await);
            }
        }
    }));
    sleep(SECOND * 70).await;
    drop(old);
    sleep(MINUTE * 2).await;
    assert!(locks.inspect("raised").await.unwrap().last_run.is_some());
    assert_eq!(logged(EXPIRED), [""; 0]);
}

/// The runbook pauses a job by holding its lock.
#[tokio::test(start_paused = true)]
async fn a_paused_job_catches_up_on_its_last_due_time_only() {
    logs::capture();
    let pause = lock(&pod(), "paused").acquire().await.unwrap();
    start_job("paused", |lock| lock.cron("*/5 * * * *"));
    until("01 00:12").await;
    drop(pause);
    until("01 00:14").await;
    assert_eq!(begun(), ["01 00:12"]);
    assert_eq!(logged("job missed").len(), 2);
    assert!(!logged(OTHER).is_empty() && logged(EXPIRED).is_empty());
}

#[tokio::test]
async fn the_overrun_check_does_not_call_the_users_clock_on_the_renewing_thread() {
    logs::capture();
    let fleet = Fleet::start(1);
    let (sender, threads) = channel();
    let builder = lock_tests::patient_builder().node(fleet.lock_nodes());
    let builder = builder.wall_clock(move || {
        let _ = sender.send(std::thread::current().name().map(str::to_owned));
        std::time::SystemTime::now()
    });
    let locks = builder.build().unwrap();
    lock_tests::ready(&locks).await;
    let job = locks
        .lock("clock")
        .name("clock")
        .ttl(DEADLINE / 3)
        .cron("* * * * * *");
    spawn(locks.repeat(move || job.clone().run(|_| pending::<()>())));
    eventually(4 * DEADLINE, "the overrun is reported", || {
        logs::captured().contains(OWN)
    })
    .await;
    let threads: Vec<_> = threads.try_iter().flatten().collect();
    assert!(threads.contains(&"lock-reports".to_owned()), "{threads:?}");
    assert!(!threads.contains(&"lock-runtime".to_owned()), "{threads:?}");
}
