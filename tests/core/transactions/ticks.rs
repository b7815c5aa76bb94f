//! How long the receipt of a tick lasts, ticks from a wrong clock, and runs that only the table knows.

use super::*;
use lock_runtime::{LockRequest, Once, Tick};
use lock_tests::{DEADLINE, Fleet, Mode, WallClock, eventually, eventually_async, logs};
use std::assert_matches;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot;

const DAY: Duration = HOUR.saturating_mul(24);

async fn run(job: LockRequest<Once>, db: &PgPool) -> Result<i64, Error> {
    let job = job.ttl(TTL).transaction(db).redis_is_optional();
    job.run(|tx, _| Box::pin(book(tx, "job", ""))).await?
}

fn in_days(days: u32) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed().unwrap().as_secs()) + DAY * days
}

#[tokio::test]
async fn a_time_or_a_large_number_lasts_for_400_days_and_a_small_one_for_eight_even_inside_a_job() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    let outer = locks.lock("outer").every(DAY * 100).run(|_| async {
        run(locks.lock("time").tick(in_days(0)), &db).await?;
        run(locks.lock("year-month").tick(202_701), &db).await?;
        run(locks.lock("month").tick(12), &db).await
    });
    outer.await.unwrap().unwrap();
    let days = "SELECT round((receipt_ends_ms / 1000 - extract(epoch FROM now())) / 86400) FROM lock_claims_v1 WHERE receipt IS NOT NULL ORDER BY key";
    assert_eq!(postgres.query(days), "8\n400\n400");
    let days = |key| {
        let millis = fleet.servers()[0].pttl(&format!("{{{key}}}:lock-record"));
        (millis + 3_600_000) / 86_400_000
    };
    assert_eq!(["month", "time", "year-month"].map(days), [8, 200, 200]);

    let hourly = locks.lock("hourly").every(HOUR);
    let hourly = hourly.run(|_| run(locks.lock("inner").tick(in_days(0)), &db));
    hourly.await.unwrap().unwrap();
    assert_eq!(days("inner"), 8, "a frequent job must not shorten it");
}

#[tokio::test]
async fn a_tick_or_a_receipt_that_is_ahead_of_the_database_is_an_error() {
    logs::capture();
    let ((postgres, db), without_redis) = (start().await, LockManager::unavailable());
    let call = async |locks: &LockManager, tick: Tick| run(locks.lock("job").tick(tick), &db).await;
    let error = lock_error(call(&without_redis, (in_days(0) + HOUR * 5 / 4).into()).await);
    assert_matches!(error, LockError::InvalidTick { .. });
    assert!(logs::captured().contains("correct the clock"));
    assert_eq!(rows(&postgres), "0");

    let set_by_test = LockManager::in_memory_at(in_days(3));
    call(&set_by_test, in_days(3).into()).await.unwrap();
    let error = lock_error(call(&without_redis, in_days(0).into()).await);
    assert!(error.to_string().contains("rerun KEY --force"), "{error}");
    alone()
        .with_database(&db)
        .clear_last_run("job")
        .await
        .unwrap();
    call(&without_redis, (in_days(0) + HOUR / 2).into())
        .await
        .unwrap();
    let in_seconds = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let error = lock_error(call(&without_redis, in_seconds.into()).await);
    assert_matches!(error, LockError::InvalidTick { .. });
    call(&without_redis, u64::MAX.into()).await.unwrap();
}

#[tokio::test]
async fn a_locked_index_is_no_reason_to_skip() {
    let (postgres, db) = start().await;
    let mut other = db.begin().await.unwrap();
    let lock = sqlx::query("ALTER INDEX lock_claims_v1_pkey SET TABLESPACE pg_default");
    lock.execute(&mut *other).await.unwrap();
    let has_waited = || postgres.log().matches("due to lock timeout").count() >= 3;
    let (ran, ()) = tokio::join!(run(alone().lock("job").tick(1), &db), async {
        eventually(DEADLINE, "the job waits", has_waited).await;
        other.rollback().await.unwrap();
    });
    ran.unwrap();
}

#[tokio::test]
async fn a_test_may_skip_time() {
    let ((_postgres, db), locks) = (start().await, alone());
    tokio::time::pause();
    tokio::time::advance(DAY * 3).await;
    tokio::time::resume();
    run(locks.lock("job").tick(in_days(3)), &db).await.unwrap();
}

/// It starts itself again, with a clock that is three days ahead.
#[tokio::test]
async fn a_service_without_redis_refuses_the_due_time_of_its_wrong_clock() {
    const URL: &str = "LOCK_TEST_DATABASE";
    if let Ok(url) = std::env::var(URL) {
        let job = alone().lock("job").cron("@daily").catch_up(DAY);
        let error = lock_error(run(job, &connect(&url, 1).await).await);
        return println!("{error}");
    }
    let ((postgres, _), clock) = (start().await, WallClock::new());
    clock.set(3 * 24 * 3600);
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    clock.apply_to(
        again
            .args(["--nocapture", "of_its_wrong_clock"])
            .env(URL, postgres.url()),
    );
    let output = again.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("ahead of the database"), "{output:?}");
}

#[tokio::test]
async fn an_outage_inside_the_body_is_an_attempt() {
    logs::capture();
    let (locks, closed) = (alone(), sqlite().await);
    closed.close().await;
    let job = locks.lock("job").every(HOUR);
    tokio::spawn(locks.repeat(move || {
        let (outer, inner) = (
            job.clone(),
            alone().lock("inner").transaction(closed.clone()),
        );
        let call = outer.run(|_| inner.run(|_, _| Box::pin(async { Ok::<_, ()>(()) })));
        async { call.await? }
    }));
    eventually(DEADLINE, "the job fails", || {
        logs::captured().contains("job failed")
    })
    .await;
}

#[tokio::test]
async fn redis_learns_of_a_run_when_it_is_back_unless_that_was_cleared_since() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(1).behind_proxies());
    let locks = fleet.patient_manager().await;
    let operator = lock_tests::patient_builder()
        .node(fleet.servers()[0].url())
        .build()
        .unwrap();
    let job = |locks: &LockManager, key| locks.lock(key).cron("0 0 29 2 *").catch_up(DAY * 1500);
    fleet.proxies()[0].set(Mode::Refuse);
    for key in ["cleared", "job"] {
        run(job(&locks, key), &db).await.unwrap();
    }
    let receipt = operator
        .with_database(&db)
        .inspect("job")
        .await
        .unwrap()
        .last_run
        .unwrap();
    assert_eq!(receipt.next_due, receipt.due().map(|due| due + DAY * 1461));
    operator
        .with_database(&db)
        .clear_last_run("cleared")
        .await
        .unwrap();
    fleet.servers()[0].command::<()>(&["SET", "job", "another holder", "PX", "600000"]);
    fleet.proxies()[0].set(Mode::Pass);
    let last_run = async |key| operator.inspect(key).await.unwrap().last_run;
    let known = eventually_async(DEADLINE, "Redis has the run", || last_run("job")).await;
    assert_eq!(
        (known.tick, known.next_due),
        (receipt.tick, receipt.next_due)
    );
    assert!(
        operator
            .request_run("job")
            .await
            .unwrap_err()
            .is_already_done()
    );
    assert_eq!(fleet.servers()[0].get("job").unwrap(), "another holder");
    assert_eq!(last_run("cleared").await, None);
}

#[tokio::test]
async fn redis_learns_of_a_run_during_which_it_went_away() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(1).behind_proxies());
    let (locks, ttl) = (fleet.patient_manager().await, Duration::from_secs(1));
    let job = locks.lock("job").cron("0 0 29 2 *").catch_up(DAY * 1500);
    let job = job.ttl(ttl).transaction(&db).redis_is_optional();
    let ((began, has_begun), (end, mut may_end)) = (oneshot::channel(), oneshot::channel());
    let run = job.run(|tx, _| {
        Box::pin(async move {
            began.send(()).unwrap();
            while may_end.try_recv().is_err() {
                sqlx::query("SELECT pg_sleep(0.02)")
                    .execute(&mut *tx)
                    .await?;
            }
            Ok::<_, Error>(())
        })
    });
    let outage = async {
        has_begun.await.unwrap();
        fleet.proxies()[0].set(Mode::Refuse);
        end.send(()).unwrap();
    };
    tokio::join!(run, outage).0.unwrap().unwrap();
    let last_run = || fleet.servers()[0].keys("*:lock-record");
    lock_tests::stays(7 * ttl, "the release is given up", || last_run().is_empty()).await;
    fleet.proxies()[0].set(Mode::Pass);
    eventually(DEADLINE, "Redis has the run", || !last_run().is_empty()).await;
    assert!(
        locks
            .request_run("job")
            .await
            .unwrap_err()
            .is_already_done()
    );
}

#[tokio::test]
async fn redis_learns_of_the_latest_run_after_each_outage() {
    /// A manager tries to deliver its records twice a second.
    const AFTER_NEXT_DELIVERY: Duration = Duration::from_millis(700);

    let (_postgres, db) = start().await;
    let fleet = Fleet::of([lock_tests::RedisServer::options().password("secret")]);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let allow = |rule| server.command::<()>(&["ACL", "SETUSER", "default", rule]);
    let last_tick = async || Some(locks.inspect("job").await.ok()?.last_run?.tick);

    for ticks in [[1, 2], [3, 4]] {
        // The server still responds to a ping, so the manager tries to deliver the record and fails.
        allow("resetkeys");
        for tick in ticks {
            run(locks.lock("job").tick(tick), &db).await.unwrap();
        }
        server.command::<()>(&["ACL", "LOG", "RESET"]);
        let is_refused = || {
            !server
                .command::<Vec<redis::Value>>(&["ACL", "LOG"])
                .is_empty()
        };
        lock_tests::eventually(DEADLINE, "a delivery is refused", is_refused).await;

        allow("allkeys");
        let is_known = async || last_tick().await == Some(ticks[1]);
        eventually_async(DEADLINE, "Redis has the run", is_known).await;

        // The delivery task ends when it finds no record, so the next outage has to start another.
        if ticks[0] == 1 {
            tokio::time::sleep(AFTER_NEXT_DELIVERY).await;
        }
    }
}
