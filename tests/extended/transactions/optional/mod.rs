//! `redis = optional`, and `keys` with `remember`.

mod deadline;
mod keys;
mod running;

use super::*;
use futures_util::future::{join_all, try_join_all};
use lock_runtime::transaction::{Isolation, TransactionRequest};
use lock_runtime::{LockRequest, distributed_lock};
use lock_tests::{DEADLINE, Fleet, dropped_after, eventually, eventually_async, logs};
use std::assert_matches;
use std::time::Instant;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(keys = ["pay:{payment}", "account"], ttl = "30s", wait = "10m", remember = "1h", request = &cents,
    database = db, transaction = tx, redis = optional, release = background, name = "pay")]
async fn pay(db: PgPool, payment: u32, cents: u32) -> Result<i64, Error> {
    book(tx, "account", &payment.to_string()).await
}

fn account(locks: &LockManager, ttl: Duration) -> LockRequest {
    locks.lock("account").ttl(ttl).redis_is_optional()
}

async fn deposit(lock: LockRequest, db: &PgPool) -> Result<i64, Error> {
    let lock = lock.transaction(db);
    lock.run(|tx, _| Box::pin(book(tx, "account", ""))).await?
}

/// A call that has booked, and sends statements until it may end. So it never pauses for long.
struct Open {
    end: oneshot::Sender<()>,
    call: JoinHandle<Result<i64, Error>>,
}

impl Open {
    async fn begin(lock: LockRequest, db: &PgPool) -> Self {
        let ((began, has_begun), (end, mut may_end)) = (oneshot::channel(), oneshot::channel());
        let call = lock.transaction(db.clone()).run(move |tx, _| {
            Box::pin(async move {
                let before = book(tx, "account", "").await?;
                began.send(()).unwrap();
                while may_end.try_recv().is_err() {
                    sqlx::query("SELECT pg_sleep(0.02)")
                        .execute(&mut *tx)
                        .await?;
                }
                Ok(before)
            })
        });
        let call = tokio::spawn(async { call.await? });
        has_begun.await.unwrap();
        Self { end, call }
    }

    async fn finish(self) -> Result<i64, Error> {
        let _ = self.end.send(());
        self.call.await.unwrap()
    }
}

/// Each caller has its own manager. `holders` of them have `redis = optional`, and no call of these may fail among themselves.
async fn eight_callers(holders: usize) {
    let (postgres, db) = start().await;
    for isolation in [
        None,
        Some(Isolation::RepeatableRead),
        Some(Isolation::Serializable),
    ] {
        postgres.query("TRUNCATE ledger, lock_claims_v1");
        let pay = async |locks: &LockManager, holds: bool, payment: usize| {
            let lock = locks.lock_all([format!("pay:{payment}"), "account".to_owned()]);
            let lock = lock.ttl(TTL).wait(HOUR).remember(HOUR).request(&payment);
            let mut lock = lock.transaction(&db);
            lock = isolation
                .into_iter()
                .fold(lock, TransactionRequest::isolation);
            lock = if holds {
                lock.redis_is_optional()
            } else {
                lock
            };
            let paid = lock.run(move |tx, _| {
                Box::pin(async move { book(tx, "account", &payment.to_string()).await })
            });
            Ok::<_, Error>(paid.await??.value)
        };
        let caller = async |caller: usize| {
            let (locks, mut answers) = (alone(), [None; 12]);
            for payment in (0..12).map(|step| (step + caller) % 12) {
                let mut pause = 1;
                while answers[payment].is_none() {
                    let paid = pay(&locks, caller < holders, payment).await;
                    assert!(paid.is_ok() || holders < 8, "{isolation:?}: {paid:?}");
                    answers[payment] = paid.ok();
                    pause = (pause * 2).min(2000);
                    tokio::time::sleep(Duration::from_millis(fastrand::u64(..pause))).await;
                }
            }
            answers
        };
        let answers = join_all((0..8).map(caller)).await;
        assert!(answers.iter().all(|own| *own == answers[0]), "{answers:?}");
        let counts =
            "SELECT count(*), count(DISTINCT payment), count(DISTINCT rows_before) FROM ledger";
        assert_eq!(postgres.query(counts), "12|12|12");
    }
}

#[tokio::test]
async fn eight_callers_without_a_shared_lock_lose_no_body() {
    eight_callers(8).await;
}

#[tokio::test]
async fn eight_callers_with_and_without_it_share_their_keys() {
    eight_callers(4).await;
}

#[tokio::test]
async fn payments_and_replays_work_while_redis_is_down_or_full() {
    logs::capture();
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let faults: [&dyn Fn(); 3] = [&|| (), &|| server.set_config("maxmemory", "1"), &|| {
        server.kill();
    }];
    for (payment, fault) in (0..).zip(faults) {
        fault();
        for _ in 0..2 {
            let paid = locks.scope(pay(db.clone(), payment, 500)).await;
            assert_eq!(paid.unwrap(), i64::from(payment));
        }
        let other = locks.scope(pay(db.clone(), payment, 900)).await;
        assert_matches!(lock_error(other), LockError::Conflict { .. });
    }
    assert_eq!(rows(&postgres), "3");
    assert!(logs::captured().contains("call continues without Redis"));
    assert!(!logs::captured().contains("lock acquired again"));
}

#[tokio::test]
async fn after_one_silent_attempt_calls_skip_redis_until_it_is_back() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1).behind_proxies());
    let (proxy, locks) = (
        &fleet.proxies()[0],
        fleet.builder().node_timeout(3 * SECOND),
    );
    let locks = locks.build().unwrap();
    lock_tests::ready(&locks).await;
    proxy.set(lock_tests::Mode::Blackhole);
    // With an attempt for each call, they would need ten minutes.
    let calls = (0..200).map(|payment| pay(db.clone(), payment, 500));
    locks.scope(try_join_all(calls)).await.unwrap();
    assert_eq!(rows(&postgres), "200");
    proxy.set(lock_tests::Mode::Pass);
    eventually_async(4 * DEADLINE, "a call has its lock in Redis", || async {
        let open = Open::begin(account(&locks, TTL).wait(HOUR), &db).await;
        let has_lock = fleet.servers()[0].exists("account");
        open.finish().await.unwrap();
        has_lock
    })
    .await;
}

#[tokio::test]
async fn a_call_waits_for_the_rows_and_is_then_busy() {
    let (postgres, db) = start().await;
    let open = Open::begin(account(&alone(), TTL), &db).await;
    for wait in [Duration::ZERO, SECOND] {
        let began = Instant::now();
        let error = lock_error(deposit(account(&alone(), TTL).wait(wait), &db).await);
        assert!(error.is_busy() && began.elapsed() >= wait, "{error}");
    }
    let (second, first) = tokio::join!(deposit(account(&alone(), TTL).wait(HOUR), &db), async {
        until(&postgres, WAITING, "1").await;
        open.finish().await
    });
    assert_eq!((first.unwrap(), second.unwrap()), (0, 1));
}

#[tokio::test]
async fn a_nightly_job_commits_once_while_redis_is_down_and_no_standby_fails() {
    #[distributed_lock(key = "job", ttl = "30s", cron = "@daily", catch_up = "24h", database = db, transaction = tx, redis = optional, max_hold = "30d", name = "job")]
    async fn job(db: PgPool) -> Result<(), Error> {
        book(tx, "job", "").await.map(drop)
    }
    logs::capture();
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    fleet.servers()[0].kill();
    let gate = hold_commits(&postgres, &db).await;
    let noon = || std::time::UNIX_EPOCH + 480_012 * HOUR;
    for _ in 0..3 {
        let (locks, db) = (
            fleet.builder().wall_clock(noon).build().unwrap(),
            db.clone(),
        );
        tokio::spawn(locks.repeat(move || job(db.clone())).attempts(1));
    }
    let has_waited = || postgres.log().matches("due to lock timeout").count() >= 4;
    eventually(4 * DEADLINE, "the standbys find the row locked", has_waited).await;
    gate.commit().await.unwrap();
    let is_done = || {
        logs::captured().matches("job scheduled").count() == 3
            && logs::captured().contains("has an idempotency record")
    };
    eventually(4 * DEADLINE, "a standby finds the receipt", is_done).await;
    assert_eq!(rows(&postgres), "1");
    assert!(
        !logs::captured().contains("job failed"),
        "{}",
        logs::captured()
    );
}

#[tokio::test]
async fn it_works_in_sqlite() {
    let (db, locks) = (sqlite().await, LockManager::unavailable());
    for (payment, is_fresh) in [("pay:1", true), ("pay:1", false), ("pay:2", true)] {
        let lock = locks.lock_all([payment, "account"]).ttl(TTL).remember(HOUR);
        let lock = lock.request(payment).transaction(&db).redis_is_optional();
        let paid = lock.run(|_, _| Box::pin(async { Ok::<_, ()>(7) })).await;
        assert_eq!(paid.unwrap().unwrap().is_fresh, is_fresh);
    }
}

#[tokio::test]
async fn each_refusal_names_its_way_out() {
    let (db, locks) = (sqlite().await, alone());
    let lock = || account(&locks, TTL);
    let keys = || locks.lock_all(["a", "b"]).ttl(TTL).remember(HOUR);
    macro_rules! refused {
        ($lock:expr) => {
            $lock
                .transaction(&db)
                .run(|_, lease| Box::pin(async move { lease.point_of_no_return().await }))
                .await
        };
    }
    for (error, way_out) in [
        (
            lock().run(|_| async {}).await.err(),
            "add `database` and `transaction`",
        ),
        (refused!(lock().every(HOUR)).err(), "use `cron` or `tick`"),
        (refused!(lock().fenced(true)).err(), "remove `fenced`"),
        (
            refused!(lock().hold_at_least(SECOND)).err(),
            "remove hold_at_least",
        ),
        (refused!(keys()).err(), "add a `request` that contains"),
        (
            refused!(lock().remember(HOUR)).unwrap().err(),
            "`database` without `transaction`",
        ),
        (refused!(keys().request(&1)).unwrap().err(), "use one key"),
    ] {
        let error = error.expect(way_out);
        assert!(
            matches!(error, LockError::InvalidCall { .. }) && error.to_string().contains(way_out),
            "{error}"
        );
    }
}

mod heavy {
    use super::*;

    /// A query only waits if all ten connections are in use.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn five_thousand_payments_of_one_account_leave_the_pool_free() {
        let ((postgres, db), fleet) = (start().await, Fleet::start(1));
        let locks = fleet.patient_manager().await;
        fleet.servers()[0].kill();
        // The calls first queue up. Until then, the task that returns a connection would wait behind their tasks.
        let open = Open::begin(account(&locks, TTL), &db).await;
        let begun = std::sync::Arc::new(tokio::sync::Semaphore::new(0));
        let calls = (0..5000).map(|payment| {
            let (call, begun) = (locks.scope(pay(db.clone(), payment, 500)), begun.clone());
            tokio::spawn(async move {
                begun.add_permits(1);
                call.await
            })
        });
        let mut calls = std::pin::pin!(try_join_all(calls));
        drop(begun.acquire_many(5000).await);
        open.finish().await.unwrap();
        let paid = loop {
            tokio::select! {
                paid = &mut calls => break paid.unwrap(),
                () = tokio::time::sleep(SECOND / 100) => drop(sqlx::query("SELECT 1").execute(&db).await.unwrap()),
            }
            assert!(db.size() as usize - db.num_idle() < 9, "{db:?}");
        };
        assert!(paid.iter().all(Result::is_ok));
        assert_eq!(
            postgres.query("SELECT count(DISTINCT rows_before) FROM ledger"),
            "5001"
        );
    }
}
