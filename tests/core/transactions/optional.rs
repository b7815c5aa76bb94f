//! With `redis = optional`, the body keeps its settings, and its time is limited.

use super::scripted::Scripted;
use super::*;
use lock_runtime::transaction::Isolation;
use lock_runtime::{LockRequest, distributed_lock};
use lock_tests::DEADLINE;
use metrics_exporter_prometheus::PrometheusBuilder;
use std::assert_matches;

const SECOND: Duration = Duration::from_secs(1);

fn account(locks: &LockManager, ttl: Duration) -> LockRequest {
    locks.lock("account").ttl(ttl).redis_is_optional()
}

#[tokio::test]
async fn the_body_has_its_isolation_level() {
    let (_postgres, db) = start().await;
    for (level, expected) in [
        (Isolation::RepeatableRead, "repeatable read"),
        (Isolation::Serializable, "serializable"),
    ] {
        for lock in [account(&alone(), TTL), alone().lock("needs redis")] {
            let seen = lock.transaction(&db).isolation(level).run(|tx, _| {
                Box::pin(
                    sqlx::query_scalar::<_, String>("SHOW transaction_isolation").fetch_one(tx),
                )
            });
            assert_eq!(seen.await.unwrap().unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn the_body_has_its_own_settings_and_the_limit_for_a_pause() {
    const SETTINGS: &str = "SELECT concat_ws(' ', current_setting('synchronous_commit'), current_setting('lock_timeout'), \
        current_setting('idle_in_transaction_session_timeout'), (SELECT source FROM pg_settings WHERE name = 'tcp_user_timeout'))";
    let (postgres, _) = start().await;
    let db = connect(&postgres.url(), 1).await;
    let own = sqlx::raw_sql("SET lock_timeout = '7s'; BEGIN; SET LOCAL synchronous_commit = off");
    own.execute(&db).await.unwrap();
    let lock = account(&alone(), Duration::from_millis(20_500)).transaction(&db);
    let seen = lock.run(|tx, _| Box::pin(sqlx::query_scalar::<_, String>(SETTINGS).fetch_one(tx)));
    assert_eq!(seen.await.unwrap().unwrap(), "on 7s 20500ms session");
    let after: String = sqlx::query_scalar(SETTINGS).fetch_one(&db).await.unwrap();
    assert_eq!(after, "on 7s 0 default");
    // Only the forgotten transaction has caused one.
    let lock = account(&alone(), TTL).remember(HOUR).transaction(&db);
    let booked = lock.run(|tx, _| Box::pin(book(tx, "account", "")));
    booked.await.unwrap().unwrap();
    assert_eq!(
        postgres.log().matches("WARNING").count(),
        1,
        "{}",
        postgres.log()
    );
}

#[tokio::test]
async fn a_nested_call_behind_a_locked_row_is_rolled_back_instead_of_busy() {
    let ((postgres, db), locks) = (start().await, alone());
    find_rows_locked(&postgres, "true");
    let nested = locks.lock("outer").ttl(TTL).run(|_| {
        let lock = account(&locks, 3 * SECOND).transaction(&db);
        lock.run(|tx, _| Box::pin(book(tx, "account", "")))
    });
    let error = nested.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::RolledBack { .. });
}

#[tokio::test]
async fn without_renewal_the_body_ends_after_its_ttl() {
    let db = sqlite().await;
    let lock = account(&alone(), SECOND).extend(false).transaction(&db);
    let call = lock.run(|_, _| {
        Box::pin(async {
            tokio::time::sleep(DEADLINE).await;
            Ok::<_, Error>(())
        })
    });
    let error = call.await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
}

#[tokio::test]
async fn a_payment_continues_on_a_full_redis() {
    lock_tests::logs::capture();
    let ((postgres, db), fleet) = (start().await, lock_tests::Fleet::start(1));
    let locks = fleet.patient_manager().await;
    fleet.servers()[0].set_config("maxmemory", "1");

    for is_fresh in [true, false] {
        let lock = account(&locks, TTL).remember(HOUR).transaction(&db);
        let paid = lock.run(|tx, _| Box::pin(book(tx, "account", ""))).await;
        assert_eq!(paid.unwrap().unwrap().is_fresh, is_fresh);
    }
    assert_eq!(rows(&postgres), "1");
    assert!(lock_tests::logs::captured().contains("continues without Redis"));
}

#[tokio::test]
async fn the_body_continues_if_a_rival_takes_its_lock_on_a_majority() {
    let ((postgres, db), fleet) = (start().await, lock_tests::Fleet::start(3));
    let locks = fleet.patient_manager().await;
    let lock = account(&locks, TTL).transaction(&db);
    let booked = lock.run(|tx, lease| {
        Box::pin(async move {
            // The first node fails, so that its response is neither a grant nor a holder.
            fleet.servers()[0].kill();
            for server in &fleet.servers()[1..] {
                server.command::<()>(&["SET", "account", "a rival"]);
            }
            let renewed = lease.extend().await;
            assert!(!matches!(renewed, Err(LockError::Lost { .. })));
            book(tx, "account", "").await
        })
    });
    booked.await.unwrap().unwrap();
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test(start_paused = true)]
async fn the_lock_and_the_rows_share_one_wait() {
    let locks = alone();
    let holder = locks.lock("account").ttl(TTL);
    let holder = holder.run(|_| tokio::time::sleep(3 * SECOND));
    let call = account(&locks, TTL).wait(4 * SECOND);
    let call = call.transaction(Scripted {
        text: "INSERT INTO lock_claims_v1",
        code: "55P03", // The row is locked.
        delay: SECOND / 4,
    });
    let call = call.run(|_, _| Box::pin(async { Ok::<_, ()>(()) }));

    let began = tokio::time::Instant::now();
    let (_, ended) = tokio::join!(biased; holder, call);

    assert!(ended.unwrap_err().is_busy());
    assert_eq!(began.elapsed().as_secs(), 4);
}

/// `LockHoldNearTtl` reads the ratio. Only with `redis = unused` is there no lock that could expire.
#[tokio::test]
async fn the_hold_ratio_is_recorded_unless_redis_is_unused() {
    #[distributed_lock(once_per = "ratio required:{id}", name = "required", ttl = "30s", redis = required, database = db, transaction = _tx)]
    async fn required(db: &sqlx::SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "ratio optional:{id}", name = "optional", ttl = "30s", redis = optional, database = db, transaction = _tx)]
    async fn optional(db: &sqlx::SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "ratio unused:{id}", name = "unused", ttl = "30s", redis = unused, database = db, transaction = _tx)]
    async fn unused(db: &sqlx::SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }

    lock_tests::require_own_process();
    let metrics = PrometheusBuilder::new().install_recorder().unwrap();
    let (db, locks) = (sqlite().await, alone());
    locks.scope(required(&db, 1)).await.unwrap();
    locks.scope(optional(&db, 1)).await.unwrap();
    locks.scope(unused(&db, 1)).await.unwrap();
    locks.shutdown(DEADLINE).await;
    lock_runtime::__private::flush_logs(DEADLINE);

    let page = metrics.render();
    let has_sample =
        |metric, name| page.contains(&format!("{metric}_count{{name=\"{name}\"}} 1\n"));
    for (name, has_ratio) in [("required", true), ("optional", true), ("unused", false)] {
        assert!(has_sample("lock_hold_seconds", name), "{name}: {page}");
        assert_eq!(has_sample("lock_hold_ratio", name), has_ratio, "{name}");
    }
}
