//! `database` without `transaction`, and `nothing_happened`.

mod cancelled_point;
mod earlier_markers;
mod late;
mod with_transactions;

use crate::transactions::faulty::Faulty;
use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::transaction::{SharedDatabase, unprepared};
use lock_runtime::{Lease, LockRequest, Remember, distributed_lock};
use lock_tests::{DEADLINE, Fleet, dropped_after, eventually_async, logs};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicIsize, AtomicU32};

const RECEIPT: &str = "SELECT encode(receipt, 'escape') FROM lock_claims_v1 WHERE key = 'pay' AND receipt_ends_ms > 0";

/// What the provider does.
#[derive(Clone, Copy)]
enum Provider {
    Charges(u32),
    Refuses,
    LosesAnswer,
}

fn no_answer() -> Error {
    Error::Sql(sqlx::Error::PoolClosed)
}

async fn charge(lease: Arc<Lease>, provider: Provider) -> Result<u32, Error> {
    lease.point_of_no_return().await?;
    match provider {
        Provider::Charges(number) => return Ok(number),
        Provider::Refuses => lease.nothing_happened().await?,
        Provider::LosesAnswer => {}
    }
    Err(no_answer())
}

fn request(locks: &LockManager, key: &str, cents: u32) -> LockRequest<Remember> {
    locks
        .lock(key)
        .ttl(TTL)
        .wait(HOUR)
        .remember(HOUR)
        .request(&cents)
}

/// Each call has its own manager, as if Redis had lost everything.
async fn pay(db: impl SharedDatabase, cents: u32, provider: Provider) -> Result<u32, Error> {
    let lock = request(&alone(), "pay", cents).database(db);
    Ok(lock.run(move |lease| charge(lease, provider)).await??.value)
}

async fn the_whole_rule(db: impl SharedDatabase, clear: impl AsyncFn()) {
    for _ in 0..2 {
        assert_matches!(pay(&db, 500, Provider::Refuses).await, Err(Error::Sql(_)));
    }
    assert_matches!(
        pay(&db, 500, Provider::LosesAnswer).await,
        Err(Error::Sql(_))
    );
    for _ in 0..2 {
        let doubt = lock_error(pay(&db, 500, Provider::Charges(1)).await);
        assert_matches!(doubt, LockError::InDoubt { .. });
        let other = lock_error(pay(&db, 900, Provider::Charges(1)).await);
        assert_matches!(other, LockError::Conflict { .. });
    }
    clear().await;
    for number in [2, 3] {
        assert_eq!(pay(&db, 500, Provider::Charges(number)).await.unwrap(), 2);
    }
    let other = lock_error(pay(&db, 900, Provider::Charges(4)).await);
    assert_matches!(other, LockError::Conflict { .. });
}

#[tokio::test]
async fn the_table_alone_decides_in_postgresql_with_one_connection() {
    let (postgres, _) = start().await;
    let db = connect(&postgres.url(), 1).await;
    let clear = async || drop(alone().with_database(&db).clear_result("pay").await);
    the_whole_rule(&db, clear).await;
    assert!(!postgres.log().contains("WARNING"), "{}", postgres.log());
}

#[tokio::test]
async fn the_table_alone_decides_in_sqlite() {
    let db = sqlite().await;
    let clear = async || drop(alone().with_database(&db).clear_result("pay").await);
    the_whole_rule(&db, clear).await;
}

#[tokio::test]
async fn of_many_calls_without_a_shared_lock_one_passes() {
    let (_postgres, db) = start().await;
    let calls = join_all((0..40).map(|_| pay(&db, 500, Provider::LosesAnswer))).await;
    let passed = calls
        .iter()
        .filter(|call| matches!(call, Err(Error::Sql(_))));
    assert_eq!(passed.count(), 1, "{calls:?}");
}

#[tokio::test]
async fn redis_stores_nothing_and_an_inner_transaction_keeps_its_claim() {
    #[distributed_lock(key = "pay", ttl = "30s", remember = "30d", request = (), database = db, lease = lease, name = "pay")]
    async fn pay(db: PgPool) -> Result<i64, Error> {
        book_around(&db, lease).await
    }
    #[distributed_lock(key = "account", ttl = "30s", database = db, transaction = tx)]
    async fn book_around(db: &PgPool, outer: &Lease) -> Result<i64, Error> {
        outer.point_of_no_return().await?;
        let covers = "SELECT count(*) FROM lock_claims_v1 WHERE receipt_ends_ms > 0 AND expires_ms >= receipt_ends_ms";
        assert_eq!(
            sqlx::query_scalar::<_, i64>(covers)
                .fetch_one(&mut *tx)
                .await?,
            1
        );
        book(tx, "account", "").await
    }
    logs::capture();
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    for _ in 0..2 {
        assert_eq!(locks.scope(pay(db.clone())).await.unwrap(), 0);
    }
    assert_eq!(postgres.query(RECEIPT), "1 result - 0");
    fleet.assert_no_keys("*pay*").await;
    assert!(!logs::captured().contains("WARN"), "{}", logs::captured());
}

/// The other call may have charged, at a provider that detects repeats.
#[tokio::test]
async fn a_mark_that_another_call_has_found_stays_and_keeps_its_age() {
    let (postgres, db) = start().await;
    let (other, postgres) = (db.clone(), Arc::new(postgres));
    let server = postgres.clone();
    let first = request(&alone(), "pay", 500)
        .database(&db)
        .run(|lease| async move {
            lease.point_of_no_return().await?;
            server.query("UPDATE lock_claims_v1 SET receipt_ends_ms = receipt_ends_ms - 1800000");
            let ends = server.query("SELECT receipt_ends_ms FROM lock_claims_v1");
            pay(&other, 500, Provider::Refuses).await.unwrap_err();
            lease.nothing_happened().await?;
            assert_eq!(
                server.query("SELECT receipt_ends_ms FROM lock_claims_v1"),
                ends
            );
            lease.point_of_no_return().await
        });
    assert_matches!(first.await.unwrap(), Err(LockError::InvalidCall { .. }));
    let mark = postgres.query(RECEIPT);
    assert!(
        mark.starts_with("1 mark ") && mark.contains(" 3600000 -"),
        "{mark}"
    );
    let doubt = lock_error(pay(&db, 500, Provider::Refuses).await);
    assert_matches!(doubt, LockError::InDoubt { age, .. } if age >= HOUR / 2);

    let lock = request(&alone(), "pay", 500).transaction(&db);
    let with_transaction = lock.run(|_, _| Box::pin(async { Ok::<u32, ()>(0) })).await;
    assert_matches!(with_transaction, Err(LockError::InDoubt { .. }));
}

#[tokio::test]
async fn the_first_result_stays_and_stops_a_later_point() {
    let (_postgres, db) = start().await;
    let other = db.clone();
    let slow = request(&alone(), "pay", 500)
        .database(&db)
        .run(|lease| async move {
            pay(&other, 500, Provider::Charges(1)).await?;
            assert!(lease.point_of_no_return().await.unwrap_err().is_busy());
            Ok::<_, Error>(2_u32)
        });
    let slow = slow.await.unwrap().unwrap();
    assert_eq!((slow.value, slow.is_fresh), (1, false));
}

#[tokio::test]
async fn a_fault_at_any_step_charges_once_and_leaves_no_doubt() {
    let (postgres, db) = start().await;
    for (refusals, moment) in (0..60).flat_map(|moment| [(0, moment), (1, moment)]) {
        let moments = Arc::new(AtomicIsize::new(moment));
        let faulty = Arc::new(Faulty {
            db: db.clone(),
            moments,
        });
        let (key, reached) = (
            format!("pay:{refusals}:{moment}"),
            Arc::new(AtomicU32::new(0)),
        );
        let mut answers = Vec::new();
        for _ in 0..4 {
            let (lock, reached) = (
                request(&alone(), &key, 500).database(&faulty),
                reached.clone(),
            );
            let paid = lock.run(move |lease| async move {
                lease.point_of_no_return().await?;
                let is_refused = reached.fetch_add(1, SeqCst) < refusals;
                charge(
                    lease,
                    if is_refused {
                        Provider::Refuses
                    } else {
                        Provider::Charges(1)
                    },
                )
                .await
            });
            answers.push(paid.await.map_err(Error::Lock).and_then(|paid| paid));
        }
        assert_eq!(reached.load(SeqCst), refusals + 1, "{key}: {answers:?}");
        assert!(answers[2..].iter().any(Result::is_ok), "{key}: {answers:?}");
    }
    let results = "SELECT count(*) FROM lock_claims_v1 WHERE substr(receipt, 1, 8) = '1 result'";
    assert_eq!(postgres.query(results), "120");
}

#[tokio::test]
async fn a_cancelled_point_takes_its_mark_back() {
    let (postgres, db) = start().await;
    for polls in 0..20 {
        let locks = alone();
        let cancelled = request(&locks, "pay", 500)
            .database(&db)
            .run(move |lease| async move {
                if dropped_after(polls, lease.point_of_no_return())
                    .await
                    .is_some()
                {
                    lease.nothing_happened().await?;
                }
                Err::<u32, _>(no_answer())
            });
        assert_matches!(cancelled.await.unwrap(), Err(Error::Sql(_)));
        assert_eq!(locks.shutdown(HOUR).await.left, 0);
        assert_eq!(postgres.query(RECEIPT), "", "after {polls} polls");
    }
}

#[tokio::test]
async fn a_result_is_stored_when_the_database_is_back() {
    let (postgres, db) = start().await;
    let postgres = Arc::new(std::sync::Mutex::new(postgres));
    let server = postgres.clone();
    let paid = request(&alone(), "pay", 500)
        .database(&db)
        .run(|lease| async move {
            lease.point_of_no_return().await?;
            server.lock().unwrap().stop();
            std::thread::spawn(move || server.lock().unwrap().start_again());
            Ok::<_, Error>(1_u32)
        });
    assert!(paid.await.unwrap().unwrap().is_fresh);
    assert_eq!(pay(&db, 500, Provider::Charges(2)).await.unwrap(), 1);
}

#[tokio::test]
async fn a_mark_and_a_replay_wait_for_the_standby() {
    const WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let (mut primary, db) = start().await;
    let mut standby = primary.synchronous_standby();
    pay(&db, 500, Provider::Charges(1)).await.unwrap();
    standby.stop();
    let calls = ["pay", "new"].map(|key| {
        let lock = request(&alone(), key, 500).database(&db);
        Box::pin(lock.run(|lease| charge(lease, Provider::LosesAnswer)))
    });
    tokio::select! {
        (ended, ..) = futures_util::future::select_all(calls) => panic!("it has not waited: {ended:?}"),
        () = until(&primary, WAITS, "2") => {}
    }
    primary.stop();
}

/// The first commit has deleted the mark on the primary alone.
#[tokio::test]
async fn taking_a_mark_back_waits_for_the_standby_even_if_the_mark_is_gone() {
    const WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let (mut primary, db) = start().await;
    let mut standby = primary.synchronous_standby();
    let lock = request(&alone(), "pay", 500).database(&db);
    let (stopped, has_stopped) = tokio::sync::oneshot::channel();
    let mut call = std::pin::pin!(lock.run(|lease| async move {
        lease.point_of_no_return().await?;
        standby.stop();
        stopped.send(()).unwrap();
        lease.nothing_happened().await
    }));
    // The marker's own commit waits for the standby too.
    tokio::select! {
        ended = &mut call => panic!("it has not waited: {ended:?}"),
        stopped = has_stopped => stopped.unwrap(),
    }
    for attempt in ["the first try", "the second try"] {
        tokio::select! {
            ended = &mut call => panic!("{attempt} has not waited: {ended:?}"),
            () = until(&primary, WAITS, "1") => primary.crash(),
        }
        assert_eq!(primary.query(RECEIPT), "");
    }
}

#[tokio::test]
async fn a_body_that_keeps_the_last_connection_hears_that_its_point_needs_one() {
    let (postgres, _) = start().await;
    let options = PgPoolOptions::new()
        .max_connections(1)
        .acquire_timeout(Duration::from_secs(5));
    let db = options.connect(&postgres.url()).await.unwrap();
    let lock = request(&alone(), "pay", 500).database(db.clone());
    let paid = lock.run(|lease| async move {
        let _kept = db.acquire().await?;
        charge(lease, Provider::Charges(1)).await
    });
    let error = lock_error(paid.await.unwrap());
    assert!(error.to_string().contains("second connection"), "{error}");
}

#[tokio::test]
async fn a_value_that_cannot_be_stored_still_ends_the_doubt() {
    let (_postgres, db) = start().await;
    let pay = || {
        let lock = request(&alone(), "pay", 500).database(&db);
        lock.run(|lease| async move {
            lease
                .point_of_no_return()
                .await
                .map(|()| "x".repeat(100_000))
        })
    };
    assert!(pay().await.unwrap().unwrap().is_fresh);
    assert_matches!(pay().await, Err(LockError::Unreadable { .. }));
}

#[tokio::test]
async fn results_and_marks_from_before_the_rollout_still_count() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(3));
    let locks = fleet.patient_manager().await;
    let new = async |key| {
        let lock = request(&locks, key, 500).database(&db);
        Ok::<_, Error>(
            lock.run(|lease| charge(lease, Provider::Charges(2)))
                .await??
                .value,
        )
    };
    for (key, provider) in [
        ("paid", Provider::Charges(1)),
        ("open", Provider::LosesAnswer),
        ("cleared", Provider::LosesAnswer),
    ] {
        drop(
            request(&locks, key, 500)
                .run(move |lease| charge(lease, provider))
                .await,
        );
    }
    locks.clear_result("cleared").await.unwrap();
    fleet.servers()[0].kill();
    assert_eq!(
        (new("paid").await.unwrap(), new("cleared").await.unwrap()),
        (1, 2)
    );
    assert_matches!(lock_error(new("open").await), LockError::InDoubt { .. });
    let without_redis = request(&alone(), "open", 500).database(&db);
    let doubt = without_redis
        .run(|lease| charge(lease, Provider::Charges(3)))
        .await;
    assert_matches!(lock_error(doubt.unwrap()), LockError::InDoubt { .. });

    let booked = request(&locks, "open", 500)
        .database(&db)
        .run(|lease| async move {
            lease
                .point_of_no_return()
                .await
                .err()
                .map(|_| 4_u32)
                .ok_or(())
        });
    booked.await.unwrap().unwrap();
    assert_eq!(locks.inspect("open").await.unwrap().doubt, None);
}

#[tokio::test]
async fn nothing_happened_also_takes_a_mark_in_redis_back() {
    logs::capture();
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let pay = async |provider| {
        request(&locks, "pay", 500)
            .run(move |lease| charge(lease, provider))
            .await
            .unwrap()
    };
    for _ in 0..2 {
        assert_matches!(pay(Provider::Refuses).await, Err(Error::Sql(_)));
        assert_eq!(fleet.nodes_with("{pay}:lock-doubt"), 0);
    }
    assert!(!logs::captured().contains("in doubt"));
    pay(Provider::LosesAnswer).await.unwrap_err();
    let stranger = request(&locks, "pay", 500).run(|lease| async move {
        lease.point_of_no_return().await.unwrap_err();
        lease
            .nothing_happened()
            .await
            .and(lease.point_of_no_return().await)
    });
    assert_matches!(stranger.await.unwrap(), Err(LockError::InvalidCall { .. }));
    assert!(locks.inspect("pay").await.unwrap().doubt.is_some());
}

#[tokio::test]
async fn its_calls_delete_expired_rows() {
    let (postgres, db) = start().await;
    postgres.query("INSERT INTO lock_claims_v1 (key, owner) VALUES ('old', '')");
    eventually_async(4 * DEADLINE, "the row is deleted", || async {
        join_all((0..32).map(|_| pay(&db, 500, Provider::Charges(1)))).await;
        postgres.query("SELECT count(*) FROM lock_claims_v1") == "1"
    })
    .await;
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn the_table_alone_decides_behind_pgbouncer() {
        let (postgres, _) = start().await;
        let pooler = postgres.pooler(3);
        let db = connect(&pooler.url, 3).await;
        let clear = async || {
            drop(
                alone()
                    .with_database(unprepared(&db))
                    .clear_result("pay")
                    .await,
            );
        };
        the_whole_rule(unprepared(&db), clear).await;
    }
}
