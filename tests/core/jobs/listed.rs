//! Which jobs `list` knows: those that `repeat` has scheduled, and the failures of jobs that store no successes.

use super::TTL;
use super::recent_runs::listable;
use super::support::*;
use lock_runtime::admin::RunOutcome;
use lock_runtime::{LockError, LockManager, LockRequest, Once, distributed_lock};
use lock_tests::{DEADLINE, eventually, logs};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

const KEY: &str = "{job}:lock-runs";

fn repeat(locks: &LockManager, job: LockRequest<Once>) -> JoinHandle<Result<(), LockError>> {
    tokio::spawn(locks.repeat(move || job.clone().run(|_| work())))
}

async fn row(locks: &LockManager, key: &str) -> String {
    locks.list(key, 1).await.unwrap().to_string()
}

async fn is_overdue() -> bool {
    let is_overdue = pod().inspect("job").await.unwrap().is_overdue;
    assert_eq!(row(&pod(), "job").await.contains("overdue"), is_overdue);
    is_overdue
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_is_listed_before_its_first_run_and_overdue_a_minute_after_its_due_time() {
    let deploy = |cron: &str| {
        let locks = pod();
        repeat(&locks, locks.lock("job").cron(cron))
    };
    let replica = deploy("0 3 * * *");
    sleep(SECOND).await;
    let listed = row(&pod(), "job").await;
    assert!(listed.contains("scheduled, but not yet run"), "{listed}");
    replica.abort();

    until("01 03:01").await;
    assert!(!is_overdue().await);
    sleep(SECOND).await;
    assert!(is_overdue().await);

    // A restart does not hide the missed run.
    until("01 05:00").await;
    let replica = deploy("0 3 * * *");
    until("02 02:00").await;
    assert!(is_overdue().await);
    TAKES.set(HOUR);
    until("02 03:30").await;
    assert!(!is_overdue().await, "it is running");

    // The last success still names the due time of the old schedule.
    until("02 12:00").await;
    replica.abort();
    let replica = deploy("0 9 * * *");
    until("03 08:00").await;
    assert!(!is_overdue().await);
    replica.abort();
    until("03 09:02").await;
    assert!(is_overdue().await);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_job_is_overdue_after_two_periods() {
    let locks = pod();
    let replica = repeat(&locks, locks.lock("job").every(5 * MINUTE));
    until("01 01:01").await;
    replica.abort();
    until("01 01:10").await;
    assert!(!is_overdue().await);
    until("01 01:11").await;
    assert!(is_overdue().await);

    let manual = locks.lock("manual").every(MINUTE);
    manual.run(|_| work()).await.unwrap();
    sleep(HOUR).await;
    assert!(!locks.inspect("manual").await.unwrap().is_overdue);
}

#[tokio::test]
async fn each_repeat_announces_its_job_and_never_shortens_the_ttl() {
    logs::capture();
    let fleet = listable(1);
    let server = &fleet.servers()[0];
    let locks = fleet.builder().node_timeout(5 * SECOND);
    let locks = locks.wall_clock(|| time("01 09:00")).build().unwrap();
    let run = format!("1 {:032} - - 7 5 failed web", 1);
    server.command::<()>(&["SET", KEY, &run, "EX", "9000000"]);
    server.set_config("slowlog-max-len", "10000");
    server.set_config("slowlog-log-slower-than", "0");

    for key in ["job", "job", "job", "new"] {
        repeat(&locks, locks.lock(key).cron("0 3 * * *"));
    }
    let writes = || {
        let commands: Vec<(u64, u64, u64, Vec<String>, String, String)> =
            server.command(&["SLOWLOG", "GET", "10000"]);
        let is_write = |words: &Vec<String>| words[0] == "SET" && words[1] == KEY;
        commands.iter().filter(|it| is_write(&it.3)).count()
    };
    eventually(DEADLINE, "each is announced", || {
        writes() >= 3 && server.get("{new}:lock-runs").is_some()
    })
    .await;

    let value = server.get(KEY).unwrap();
    let lines: Vec<_> = value.lines().collect();
    assert!(lines[0].starts_with("1 @scheduled "), "{value}");
    assert!(lines[1].ends_with("\tcron 0 3 * * * in UTC"), "{value}");
    assert_eq!(lines[2..], [run]);
    assert!(server.pttl(KEY) > 8_000_000_000);
    assert_eq!(server.pttl("{new}:lock-runs") / 86_400_000, 7);
}

#[tokio::test(start_paused = true)]
async fn in_memory_an_announcement_never_ages() {
    // A `pod` has a user's clock, which `repeat` would read every ten seconds.
    let locks = LockManager::in_memory_at(time("02 00:00"));
    repeat(&locks, locks.lock("job").cron("0 3 1 1 *"));
    sleep(360 * DAY).await;
    let job = locks.inspect("job").await.unwrap();
    assert_eq!(job.announcement.unwrap().absent_since, None);
}

#[tokio::test(start_paused = true)]
async fn clearing_the_last_run_keeps_the_ten_failures_after_it() {
    let locks = pod();
    for tick in 0..11_u64 {
        let job = locks.lock("job").tick(tick);
        let outcome = (tick == 0).then_some(()).ok_or(());
        assert_eq!(job.run(async move |_| outcome).await.unwrap(), outcome);
        sleep(SECOND).await;
    }
    locks.clear_last_run("job").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(locks.inspect("job").await.unwrap().runs.len(), 10);
}

#[distributed_lock(key = "known:{user}", tick = tick, max_hold = "1m")]
async fn sync(user: u8, tick: u64, succeeds: bool) -> anyhow::Result<()> {
    anyhow::ensure!(succeeds);
    Ok(())
}

/// The clocks disagree with the order of the runs.
#[tokio::test(start_paused = true)]
async fn an_inner_job_or_one_with_a_placeholder_has_only_its_latest_failure_since_its_success() {
    for (user, is_inner) in [(1, true), (2, false)] {
        let (locks, key) = (pod(), format!("known:{user}"));
        let mut outer_ticks = 0..;
        let mut call = async |clock, tick: u64, succeeds: bool| {
            set_clock(time(clock));
            if is_inner {
                let inner = locks.lock(&key).ttl(TTL).tick(tick);
                let inner = |_| inner.run(async move |_| succeeds.then_some(()).ok_or(()));
                let outer = locks.lock("outer").tick(outer_ticks.next().unwrap());
                drop(outer.run(inner).await.unwrap());
            } else {
                drop(locks.scope(sync(user, tick, succeeds)).await);
            }
            set_clock(time("01 12:00"));
            let runs = locks.inspect(&key).await.unwrap().runs;
            assert!(runs.iter().all(|run| run.outcome == RunOutcome::Failed));
            runs.iter().map(|run| run.started).collect::<Vec<_>>()
        };

        assert_eq!(call("01 13:00", 1, false).await, [time("01 13:00")]);
        assert_eq!(call("01 12:00", 1, true).await.len(), 0);
        assert!(!row(&locks, &key).await.contains("failed"));
        assert_eq!(call("01 11:00", 2, false).await, [time("01 11:00")]);
        assert_eq!(call("01 10:00", 2, false).await, [time("01 10:00")]);
        let listed = row(&locks, &key).await;
        assert!(
            listed.contains("; latest failed run started 2h"),
            "{listed}"
        );

        assert_eq!(call("01 12:00", 2, true).await.len(), 0);
        locks.clear_last_run(&key).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(locks.inspect(&key).await.unwrap().runs.len(), 0);
    }
}

#[tokio::test]
async fn nine_failures_of_a_job_with_a_placeholder_leave_one_run_in_redis() {
    let fleet = listable(1);
    let locks = fleet.patient_manager().await;
    for _ in 0..9 {
        locks.scope(sync(1, 1, false)).await.unwrap_err();
    }
    locks.shutdown(DEADLINE).await;

    let runs = fleet.servers()[0].get("{known:1}:lock-runs").unwrap();
    assert_eq!(runs.matches("failed").count(), 1, "{runs}");
}

#[tokio::test]
async fn a_job_with_a_placeholder_stores_its_successes_only_under_repeat() {
    #[distributed_lock(key = "known-every:{user}", every = "1h", max_hold = "1m")]
    async fn refresh(user: u8) -> Result<(), LockError> {
        Ok(())
    }

    let fleet = listable(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    locks.scope(refresh(1)).await.unwrap();
    tokio::spawn(locks.repeat(|| refresh(2)));
    let key = "{known-every:2}:lock-runs";
    eventually(DEADLINE, "it succeeds", || {
        server.get(key).is_some_and(|it| it.contains("succeeded"))
    })
    .await;
    locks.shutdown(DEADLINE).await;
    assert_eq!(server.keys("*:lock-runs"), [key]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_or_a_request_for_an_unknown_key_works_and_logs_a_warning() {
    logs::capture();
    let locks = pod();
    let warnings = || logged("patterns are not expanded").len();
    repeat(&locks, locks.lock("job").cron("0 3 * * *"));
    let _held = locks.lock("held").acquire().await.unwrap();
    sleep(SECOND).await;

    locks.request_run("job").await.unwrap();
    for key in ["job", "held", "held"] {
        locks.pause(key, HOUR).await.unwrap();
    }
    assert_eq!(warnings(), 0);

    locks.request_run("jb").await.unwrap();
    let pause = locks.pause("job*", Duration::from_hours(2)).await;
    assert_eq!((pause.unwrap().remaining, warnings()), (Some(2 * HOUR), 2));
}
