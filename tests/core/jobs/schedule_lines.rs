//! What a `cron` job logs about its schedule.

use lock_runtime::LockManager;
use lock_tests::{Fleet, logs};
use std::time::{Duration, UNIX_EPOCH};

const DAY: Duration = Duration::from_hours(24);

fn count(parts: [&str; 2]) -> usize {
    let has_parts = |line: &&str| parts.iter().all(|part| line.contains(part));
    logs::captured().lines().filter(has_parts).count()
}

#[tokio::test(start_paused = true)]
async fn a_day_that_some_months_lack_causes_one_warning_that_names_l() {
    logs::capture();
    for (cron, warnings) in [
        ("0 9 31 * *", 1),
        ("0 9 29 * *", 1),
        ("0 0 9 30,31 * ?", 1),
        ("0 9 29-31 * *", 1),
        ("0 9 L * *", 0),
        ("0 9 28-31 * *", 0),
        ("0 9 15,30 * *", 0),
        ("0 9 30-2 * *", 0),
        ("0 9 30,L * *", 0),
        ("0 9 31 12 *", 0),
        ("0 9 31 * MON", 0),
        ("0 9 1 1,2,4 *", 0),
        ("30 * * * *", 0),
        ("@monthly", 0),
    ] {
        let locks = LockManager::in_memory_at(UNIX_EPOCH + 20_000 * DAY);
        let job = locks.lock("bill").name(cron).cron(cron);
        let repeat = locks.repeat(move || job.clone().run(async |_| ()));
        let days = if warnings > 0 { 70 } else { 1 };
        tokio::time::timeout(days * DAY, repeat).await.unwrap_err();

        let name = format!("name={cron:?}");
        assert_eq!(count(["write `L`", &name]), warnings, "{cron}");
    }
}

#[tokio::test]
async fn the_random_delay_does_not_make_a_run_late() {
    logs::capture();
    let fleet = Fleet::start(1);
    for (name, delay_ms, late_runs) in [("delayed", 2900, 0), ("slow", 3100, 1)] {
        let now = UNIX_EPOCH + 20_000 * DAY + Duration::from_millis(delay_ms);
        let builder = lock_tests::patient_builder().node(fleet.lock_nodes());
        let locks = builder.wall_clock(move || now).build().unwrap();
        lock_tests::ready(&locks).await;
        let job = locks.lock(name).name(name).cron("@daily");
        job.run(async |_| ()).await.unwrap();

        assert_eq!(count(["job started", name]), 1);
        assert_eq!(count(["late catch-up", name]), late_runs);
    }
}
