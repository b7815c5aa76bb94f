//! `tick`: one successful run for each tick, however late a process is. Time is paused.

use super::TTL;
use lock_runtime::{LockError, LockManager, Tick, distributed_lock};
use lock_tests::Fleet;
use std::assert_matches;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

const HOUR: Duration = Duration::from_hours(1);

async fn run(locks: &LockManager, tick: impl Into<Tick>) -> Result<(), LockError> {
    let job = locks.lock("job").ttl(TTL).tick(tick);
    job.run(|_| async {}).await
}

#[tokio::test(start_paused = true)]
async fn a_process_that_is_hours_late_skips_the_tick() {
    let locks = LockManager::in_memory();
    run(&locks, 7).await.expect("a new tick");
    sleep(HOUR * 24 * 7).await;
    let error = run(&locks, 7).await.expect_err("it is done");
    let LockError::AlreadyDone { last_run, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!((last_run.tick, last_run.due_in), (7, None));
    assert_eq!(last_run.age, HOUR * 24 * 7);
    assert_eq!(
        error.to_string(),
        "lock `job` is not needed: the job succeeded 7d ago for tick 7"
    );
    run(&locks, 8).await.expect("the next tick");
    run(&locks, 7).await.expect_err("an earlier tick");
}

#[tokio::test(start_paused = true)]
async fn times_and_numbers_are_ticks() {
    let locks = LockManager::in_memory();
    let time = UNIX_EPOCH + HOUR;
    run(&locks, 3_599_999_u32).await.expect("a new tick");
    run(&locks, time).await.expect("a later tick");
    run(&locks, 3_600_000_i64).await.expect_err("the same tick");
    run(&locks, u64::MAX).await.expect("the largest tick");
    for tick in [Tick::from(-1), (UNIX_EPOCH - HOUR).into()] {
        let error = run(&locks, tick).await.expect_err("an invalid tick");
        assert_matches!(error, LockError::InvalidTick { .. });
    }
}

struct Job {
    locks: LockManager,
    runs: AtomicU32,
}

impl Job {
    #[distributed_lock(key = "job", ttl = "30s", max_hold = "30d", tick = due, wait = forever, manager = self.locks, name = "job")]
    async fn run(&self, due: SystemTime) -> Result<(), LockError> {
        self.runs.fetch_add(1, Ordering::Relaxed);
        sleep(HOUR).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_wait_skip_a_tick_that_has_succeeded() {
    let job = Job {
        locks: LockManager::in_memory(),
        runs: AtomicU32::new(0),
    };
    let replicas = (0..10).map(|_| job.run(UNIX_EPOCH));
    for result in futures_util::future::join_all(replicas).await {
        result.expect("the job was done");
    }
    assert_eq!(job.runs.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_waits_takes_over_the_tick_of_one_that_died() {
    let job = Job {
        locks: LockManager::in_memory(),
        runs: AtomicU32::new(0),
    };
    let runner = tokio::time::timeout(HOUR / 2, job.run(UNIX_EPOCH));
    let (died, others) = tokio::join!(runner, async {
        sleep(HOUR / 4).await;
        tokio::join!(job.run(UNIX_EPOCH), job.run(UNIX_EPOCH))
    });
    assert!(died.is_err());
    assert!(others.0.is_ok() && others.1.is_ok());
    assert_eq!(job.runs.load(Ordering::Relaxed), 2, "one takes it over");
}

/// The queue of the process must not give the result of one tick to a caller of another one.
#[tokio::test(start_paused = true)]
async fn callers_of_different_ticks_wait_for_the_same_lock() {
    let locks = LockManager::in_memory();
    let job = |tick: u32| {
        let request = locks.lock("job").ttl(TTL).wait(HOUR).tick(tick);
        request.run(|_| sleep(Duration::from_secs(1)))
    };
    let (one, same, two, late) = tokio::join!(job(1), job(1), job(2), job(1));
    assert!(one.is_ok() && two.is_ok());
    for error in [same.expect_err("done"), late.expect_err("done")] {
        assert!(error.is_already_done(), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_can_change_between_every_and_tick() {
    let locks = LockManager::in_memory();
    let every = || locks.lock("job").ttl(TTL).every(HOUR).run(|_| async {});
    run(&locks, 1_000).await.expect("a new tick");
    every()
        .await
        .expect_err("it succeeded less than an hour ago");
    sleep(HOUR).await;
    every().await.expect("a new period");
    every().await.expect_err("done in this period");
    run(&locks, 1_000).await.expect_err("the same tick");
    run(&locks, 1_001).await.expect("the next tick");
}

#[tokio::test]
async fn contradicting_options_are_refused() {
    let locks = LockManager::in_memory();
    let requests = [
        locks.lock_all(["a", "b"]).ttl(TTL).tick(1),
        locks.lock("a").ttl(TTL).hold_at_least(TTL).tick(1),
        locks.lock("a").ttl(TTL).every(Duration::ZERO),
        locks.lock("a").ttl(TTL).every(Duration::MAX),
    ];
    for request in requests {
        let error = request.run(|_| async {}).await.expect_err("invalid");
        assert_matches!(error, LockError::InvalidTtl { .. });
    }
}

#[tokio::test(start_paused = true)]
async fn a_finished_tick_that_queues_behind_a_failing_one_does_not_run_again() {
    let locks = LockManager::in_memory();
    let job = |tick: u32, outcome: Result<(), ()>| {
        let job = locks.lock("job").ttl(TTL).wait(TTL).tick(tick);
        job.run(move |_| async move {
            sleep(Duration::from_millis(1)).await;
            outcome
        })
    };
    job(1, Ok(())).await.unwrap().unwrap();

    let (_, again) = tokio::join!(biased; job(2, Err(())), job(1, Ok(())));
    assert!(again.unwrap_err().is_already_done());
}

#[test]
fn a_number_and_a_time_are_different_ticks() {
    let time = UNIX_EPOCH + Duration::from_millis(7);
    assert_eq!(Tick::from(7_u32), Tick::from(7_u64));
    assert_ne!(Tick::from(7_u32), Tick::from(8_u32));
    assert_ne!(Tick::from(7_u32), Tick::from(time));
}

fn days_kept(fleet: &Fleet, key: &str) -> u64 {
    let millis = fleet.servers()[0].pttl(&format!("{{{key}}}:lock-record"));
    millis.cast_unsigned().div_ceil(24 * 3_600_000)
}

/// There can be millions of other keys.
#[tokio::test]
async fn only_a_timestamp_or_a_large_number_under_a_fixed_key_is_kept_for_400_days() {
    #[distributed_lock(key = "kept:*", tick = tick, max_hold = "1m")]
    async fn literal(tick: Tick) -> Result<(), LockError> {
        of_tenant(1, tick).await
    }
    #[distributed_lock(key = "kept:tenant:{id}", tick = tick, max_hold = "1m")]
    async fn of_tenant(id: u8, tick: Tick) -> Result<(), LockError> {
        Ok(())
    }

    for (tick, days) in [
        (Tick::from(199_999), 8),
        (Tick::from(200_000), 400),
        ((UNIX_EPOCH + HOUR / 3600).into(), 400),
    ] {
        let fleet = Fleet::start(1);
        let locks = fleet.patient_manager().await;
        locks.scope(literal(tick)).await.unwrap();
        locks.scope(of_tenant(2, tick)).await.unwrap();
        run(&locks, tick).await.unwrap();

        let keys = ["kept:*", "kept:tenant:1", "kept:tenant:2", "job"];
        assert_eq!(keys.map(|key| days_kept(&fleet, key)), [days, 8, 8, 8]);
    }
}

#[tokio::test]
async fn a_constant_is_a_fixed_key_but_a_parameter_or_a_call_is_not() {
    const KEY: &str = "constant";
    static LAZY: LazyLock<String> = LazyLock::new(|| "lazy".to_owned());
    static OTHER: LazyLock<String> = LazyLock::new(|| "other".to_owned());
    struct Job;
    impl Job {
        const KEY: &str = "associated";

        fn key() -> String {
            "call".to_owned()
        }
    }
    tokio::task_local!(static TENANT: &'static str);

    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    macro_rules! call_with_key {
        ($parameter:ident, $key:expr) => {{
            #[distributed_lock(key = $key, tick = month, max_hold = "1m")]
            async fn job($parameter: &str, month: u32) -> Result<(), LockError> {
                assert_eq!($parameter, "parameter");
                Ok(())
            }
            let call = locks.scope(job("parameter", 202_701));
            TENANT.scope("task-local", call).await.unwrap();
        }};
    }
    call_with_key!(name, KEY);
    call_with_key!(name, Job::KEY);
    call_with_key!(name, &**LAZY);
    call_with_key!(name, OTHER.as_str());
    call_with_key!(name, concat!("con", "cat"));
    call_with_key!(name, name);
    call_with_key!(name, Job::key());
    call_with_key!(name, TENANT.get());

    for key in ["constant", "associated", "lazy", "other", "concat"] {
        assert_eq!(days_kept(&fleet, key), 400, "{key}");
    }
    for key in ["parameter", "call", "task-local"] {
        assert_eq!(days_kept(&fleet, key), 8, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_monthly_number_is_still_done_after_ten_days() {
    #[distributed_lock(key = "monthly", tick = month, max_hold = "1m", on_busy = error)]
    async fn close_books(month: u32) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::in_memory();
    locks.scope(close_books(202_701)).await.unwrap();
    sleep(HOUR * 24 * 10).await;
    let again = locks.scope(close_books(202_701)).await;
    assert_matches!(again, Err(LockError::AlreadyDone { .. }));
    locks.scope(close_books(202_702)).await.unwrap();
}
