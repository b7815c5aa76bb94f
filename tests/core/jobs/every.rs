//! `every`: one successful run for each period, whatever the timers do. Time is paused.

use super::TTL;
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::sync::Mutex;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, sleep_until};

const PERIOD: Duration = Duration::from_mins(5);

/// Each run, as the time since the start.
#[derive(Default)]
struct Runs(Mutex<Vec<Duration>>);

impl Runs {
    fn add(&self, started: Instant) {
        self.0.lock().unwrap().push(started.elapsed());
    }

    /// The run of each period began at most a tenth of the period before it.
    #[track_caller]
    fn assert_one_for_each_period(&self, first: Duration, periods: u32) {
        let runs = self.0.lock().unwrap();
        for (period, run) in (0..).zip(runs.iter()) {
            let begin = first + PERIOD * period;
            let is_near = run.abs_diff(begin) <= PERIOD / 10;
            assert!(is_near, "run {period} was at {run:?}, not at {begin:?}");
        }
        assert_eq!(runs.len(), periods as usize);
    }
}

#[distributed_lock(key = "report", ttl = "30s", every = "5m", manager = locks, max_hold = "30d", name = "report")]
async fn report(locks: &LockManager, started: Instant, runs: &Runs) {
    runs.add(started);
    sleep(Duration::from_millis(fastrand::u64(..20_000))).await;
}

#[tokio::test(start_paused = true)]
async fn ten_staggered_timers_run_a_job_once_in_each_of_1000_periods() {
    const PERIODS: u32 = 1000;
    let (locks, runs, started) = (LockManager::in_memory(), Runs::default(), Instant::now());
    let delays: Vec<_> = (0..10).map(|_| PERIOD.mul_f64(fastrand::f64())).collect();
    let first = delays.iter().min().copied().unwrap();
    let replicas = delays.into_iter().map(async |delay| {
        sleep(delay).await;
        let mut timer = interval(PERIOD);
        loop {
            timer.tick().await;
            report(&locks, started, &runs).await;
        }
    });
    let end = sleep_until(started + first + PERIOD * PERIODS - PERIOD / 2);
    tokio::select! {
        _ = futures_util::future::join_all(replicas) => unreachable!("the loops have no end"),
        () = end => {}
    }
    runs.assert_one_for_each_period(first, PERIODS);
}

/// Each replica asks every few seconds, not once for each period.
#[tokio::test(start_paused = true)]
async fn frequent_calls_run_a_job_once_for_each_period() {
    let (locks, runs, started) = (LockManager::in_memory(), Runs::default(), Instant::now());
    while started.elapsed() < PERIOD / 2 * 199 {
        report(&locks, started, &runs).await;
        sleep(Duration::from_secs(fastrand::u64(1..10))).await;
    }
    runs.assert_one_for_each_period(Duration::ZERO, 100);
}

/// With many replicas and jitter, one timer or another always rings soon after the last run.
#[tokio::test(start_paused = true)]
async fn timers_with_jitter_do_not_shorten_the_periods() {
    let (locks, runs, started) = (LockManager::in_memory(), Runs::default(), Instant::now());
    let periods = 100 * u32::try_from(lock_tests::effort()).unwrap();
    let replicas = (0..100).map(async |_| {
        loop {
            report(&locks, started, &runs).await;
            sleep(PERIOD.mul_f64(0.9 + 0.2 * fastrand::f64())).await;
        }
    });
    tokio::select! {
        _ = futures_util::future::join_all(replicas) => unreachable!("the loops have no end"),
        () = sleep(PERIOD / 2 * (2 * periods - 1)) => {}
    }
    runs.assert_one_for_each_period(Duration::ZERO, periods);
}

async fn run<T>(locks: &LockManager, result: Result<(), T>) -> Result<Result<(), T>, LockError> {
    let job = locks.lock("job").ttl(TTL).every(PERIOD);
    job.run(|_| async { result }).await
}

#[tokio::test(start_paused = true)]
async fn a_job_that_failed_runs_again_at_the_next_call() {
    let locks = LockManager::in_memory();
    for _ in 0..3 {
        let failed = run(&locks, Err("no")).await;
        assert_eq!(failed.expect("it runs"), Err("no"));
    }
    let done = run(&locks, Ok::<_, ()>(())).await;
    assert_eq!(done.expect("it runs"), Ok(()));
    let error = run(&locks, Ok::<_, ()>(())).await.expect_err("it is done");
    let LockError::AlreadyDone { last_run, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!(last_run.age, Duration::ZERO);
    assert_eq!(last_run.due_in, Some(PERIOD / 10 * 9));
    assert!(error.is_already_done() && !error.is_busy());
    assert_eq!(
        error.to_string(),
        "lock `job` is not needed: the job succeeded 0s ago, may run again in 4m 30s"
    );
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_longer_than_its_period_is_followed_by_the_next_one() {
    let locks = LockManager::in_memory();
    let slow = locks.lock("job").ttl(TTL).every(PERIOD);
    slow.run(|_| sleep(PERIOD * 3)).await.expect("it runs");
    assert!(run(&locks, Ok::<_, ()>(())).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_next_period_begins_with_a_run_that_was_late() {
    let locks = LockManager::in_memory();
    assert!(run(&locks, Ok::<_, ()>(())).await.is_ok());
    sleep(PERIOD * 3 / 2).await;
    assert!(run(&locks, Ok::<_, ()>(())).await.is_ok());
    sleep(PERIOD * 8 / 10).await;
    assert!(run(&locks, Ok::<_, ()>(())).await.is_err());
    sleep(PERIOD * 2 / 10).await;
    assert!(run(&locks, Ok::<_, ()>(())).await.is_ok());
}

async fn panics() {
    sleep(Duration::from_secs(1)).await;
    panic!("the job fails");
}

/// A panic and a cancelled call are no success.
#[tokio::test(start_paused = true)]
async fn a_job_that_did_not_end_runs_again() {
    let locks = LockManager::in_memory();
    let job = || locks.lock("job").ttl(TTL).every(PERIOD);
    let cancelled = tokio::time::timeout(PERIOD / 2, job().run(|_| sleep(PERIOD))).await;
    assert!(cancelled.is_err());
    let mut tasks = JoinSet::new();
    tasks.spawn(job().run(|_| panics()));
    assert!(tasks.join_next().await.unwrap().unwrap_err().is_panic());
    assert!(run(&locks, Ok::<_, ()>(())).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_period_can_change_with_the_next_version_of_the_service() {
    let locks = LockManager::in_memory();
    let job = |every| locks.lock("job").ttl(TTL).every(every).run(|_| async {});
    job(PERIOD * 100).await.expect("it runs");
    sleep(PERIOD).await;
    job(PERIOD * 100).await.expect_err("it is done");
    job(PERIOD).await.expect("the period is over");
    sleep(PERIOD).await;
    job(PERIOD).await.expect("the next period has begun");
    job(PERIOD * 100).await.expect_err("it is done");
}
