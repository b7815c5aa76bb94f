//! One call of a job with `cron`. Time is paused.

mod dialects;

use super::TTL;
use super::support::*;
use lock_runtime::{Cron, LockError, LockManager, distributed_lock};
use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::SystemTime;
use tokio::time::{sleep, timeout};

#[distributed_lock(key = "job", ttl = "30s", cron = schedule, wait = forever, lease = lease, manager = locks, max_hold = "30d", name = "job")]
async fn due(locks: &LockManager, schedule: &str) -> Option<SystemTime> {
    lease.due()
}

#[tokio::test(start_paused = true)]
async fn replicas_agree_on_the_due_time_whatever_fraction_their_clocks_show() {
    set_clock(time("01 03:00") + SECOND / 7);
    assert_eq!(due(&pod(), "0 3 * * *").await, Some(time("01 03:00")));
    sleep(SECOND / 3).await;
    assert_eq!(due(&pod(), "0 3 * * *").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_late_success_does_not_skip_the_next_night() {
    #[distributed_lock(key = "job", ttl = "30s", cron = "0 1 * * *", catch_up = "12h", on_busy = error, max_hold = "30d", name = "job")]
    async fn nightly(succeeds: bool) -> anyhow::Result<()> {
        work().await;
        anyhow::ensure!(succeeds, "failed");
        Ok(())
    }
    let locks = pod();
    for (at, succeeds) in [("01 01:00", false), ("01 11:30", true), ("02 01:00", true)] {
        until(at).await;
        assert_eq!(locks.scope(nightly(succeeds)).await.is_ok(), succeeds);
    }
    for (at, text) in [
        ("02 02:00", "ago for 2025-01-02T01:00:00Z"),
        ("03 13:00", "is not due: the job may run in 12h"),
    ] {
        until(at).await;
        let error = locks.scope(nightly(true)).await.expect_err("skipped");
        assert!(error.to_string().ends_with(text), "{error}");
    }
    assert_eq!(begun().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_up_to_a_second_early_sleeps() {
    let locks = pod();
    for (schedule, at) in [("0 3 * * *", "01 03:00"), ("*/5 * * * *", "01 03:05")] {
        set_clock(time(at) - SECOND * 2);
        assert_eq!(due(&locks, schedule).await, None);
        sleep(SECOND * 3 / 2).await;
        assert_eq!(due(&locks, schedule).await, Some(time(at)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_gets_the_due_time_of_its_grant() {
    let (locks, other) = (pod(), pod());
    let occupy = || other.lock("job").ttl(TTL).run(|_| sleep(SECOND * 150));
    let (held, ran) = tokio::join!(biased; occupy(), due(&locks, "* * * * *"));
    held.expect("free");
    assert_eq!(ran, Some(time("01 00:02")));
    until("01 03:59").await;
    let (held, ran) = tokio::join!(biased; occupy(), due(&locks, "0 3 * * *"));
    held.expect("free");
    assert_eq!(ran, None, "catch_up has ended");
    until("02 03:00").await;
    let jump = async {
        sleep(MINUTE).await;
        set_clock(time("02 05:00"));
    };
    let (held, ran, ()) = tokio::join!(biased; occupy(), due(&locks, "0 3 * * *"), jump);
    held.expect("free");
    assert_eq!(ran, None, "the clock was set past catch_up");
}

#[tokio::test(start_paused = true)]
async fn a_run_that_finishes_without_its_caller_counts() {
    #[distributed_lock(key = "job", ttl = "30s", cron = schedule, on_cancel = finish, max_hold = "30d", name = "job")]
    async fn job(schedule: Cron) {
        work().await;
    }
    let schedule: Cron = "@daily".parse().expect("valid");
    tokio::spawn(pod().repeat(move || timeout(SECOND / 2, job(schedule.clone()))));
    until("02 02:00").await;
    assert_eq!(begun(), ["01 00:00", "02 00:00"]);
    assert_eq!(SUCCESSES.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_record_outlives_the_next_two_due_times() {
    let locks = pod();
    assert!(due(&locks, "@monthly").await.is_some());
    sleep(DAY * 60).await;
    let last = locks
        .inspect("job")
        .await
        .expect("a key")
        .last_run
        .expect("a record");
    assert_eq!(last.due(), Some(time("01 00:00")));
}

#[tokio::test(start_paused = true)]
async fn weekdays_count_from_sunday() {
    for (weekday, day) in [("0", "05"), ("7", "05"), ("1", "06"), ("mon", "06")] {
        let cron: Cron = format!("0 0 * * {weekday}").parse().expect("valid");
        assert_eq!(
            cron.next_after(time("01 00:00")),
            Some(time(&format!("{day} 00:00")))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_refused() {
    let lock = || pod().lock("job").ttl(TTL);
    let texts = [
        "",
        "5m",
        "@reboot",
        "61 * * * *",
        "*/0 * * * *",
        "0 0 30 2 *",
        "0 0 3 * * * 2030",
        "ä * * * *",
    ];
    let others = [
        lock().cron("@daily").zone("Berlin"),
        lock().cron("@daily").zone("Etc/Unknown"),
        lock().cron("@daily").catch_up(SECOND / 2),
        lock().every(HOUR).zone("UTC"),
    ];
    for job in texts
        .map(|text| lock().cron(text))
        .into_iter()
        .chain(others)
    {
        let error = job.run(|_| work()).await.expect_err("invalid");
        assert_matches!(error, LockError::InvalidCall { .. });
    }
}

#[tokio::test]
async fn under_the_manager_that_the_error_names_each_job_is_due_once() {
    #[lock_runtime::distributed_lock(
        key = "leap",
        cron = "0 3 29 2 *",
        catch_up = "1s",
        max_hold = "30d"
    )]
    async fn rare() -> Result<Option<u8>, lock_runtime::LockError> {
        Ok(Some(1))
    }
    let error = rare().await.unwrap_err().to_string();
    assert!(
        error.contains("LockManager::in_memory_all_due()"),
        "{error}"
    );
    let locks = lock_runtime::LockManager::in_memory_all_due();
    assert_eq!(locks.scope(rare()).await.unwrap(), Some(1));
    assert_eq!(locks.scope(rare()).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_manager_for_tests_keeps_the_default_ttl_of_production() {
    let locks = lock_runtime::LockManager::in_memory_all_due();
    let catch_up = std::time::Duration::from_secs(4);
    let job = locks.lock("job").cron("0 3 * * *").catch_up(catch_up);
    let left = job.run(|lease| async move { Ok::<_, ()>(lease.remaining()) });
    let left = left.await.unwrap().unwrap();
    assert!(catch_up / 4 < left && left <= catch_up / 2, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn the_builder_keeps_catch_up_when_the_zone_is_set_afterwards() {
    set_clock(time("02 06:00"));
    let job = pod().lock("job").cron("0 3 * * *").catch_up(6 * HOUR);
    let due = job.zone("UTC").run(async |lease| lease.due()).await;
    assert_eq!(due.unwrap(), Some(time("02 03:00")));
}

#[tokio::test(start_paused = true)]
async fn a_clock_outside_of_the_calendar_is_an_error() {
    set_clock(time("01 00:00") + DAY * 366 * 10_000);
    let job = pod().lock("job").cron("0 3 * * *").run(|_| work());
    let error = job.await.unwrap_err();
    assert!(error.to_string().contains("correct the clock"), "{error}");
}

#[tokio::test]
async fn a_call_that_waits_through_an_outage_continues_in_the_next_window() {
    let fleet = lock_tests::Fleet::start(1).behind_proxies();
    // The clock stands still, a tenth of a second before the window closes.
    let (clock, now) = tokio::sync::watch::channel(time("01 00:00") + SECOND * 9 / 10);
    let builder = lock_tests::patient_builder().node(&*fleet.urls()[0]);
    let locks = builder.wall_clock(move || *now.borrow()).build().unwrap();
    lock_tests::ready(&locks).await;
    fleet.proxies()[0].set(lock_tests::Mode::Refuse);

    let job = locks.lock("job").ttl(TTL).wait(HOUR).cron("* * * * * *");
    let job = tokio::spawn(job.run(async |lease| lease.due()));
    lock_tests::stays(SECOND / 2, "it waits", || !job.is_finished()).await;

    clock.send_modify(|now| *now += SECOND);
    fleet.proxies()[0].set(lock_tests::Mode::Pass);
    let due = job.await.unwrap().unwrap();
    assert_eq!(due, Some(time("01 00:00") + SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_run_if_each_window_closes_during_its_acquisition() {
    let reads = AtomicU32::new(0);
    let racing = move || time("01 00:00") + MINUTE * reads.fetch_add(1, SeqCst);
    let builder = LockManager::builder().node(lock_runtime::memory());
    let locks = builder.wall_clock(racing).build().unwrap();

    let job = locks.lock("job").cron("* * * * *").run(|_| work());
    let error = job.await.unwrap_err();
    assert_matches!(error, LockError::NotDue { .. });
    assert_eq!(begun(), [] as [String; 0]);
}
