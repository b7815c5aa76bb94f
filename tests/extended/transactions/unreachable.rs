//! A replica that cannot reach its database waits for it without holding locks.

use super::*;
use futures_util::future::join_all;
use lock_runtime::LockRequest;
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use lock_tests::{DEADLINE, logs};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const POOL_TIMEOUT: Duration = Duration::from_millis(500);

/// A pool that times out until it is up, and counts its checkouts.
#[derive(Default)]
struct Flaky {
    pool: Option<PgPool>,
    is_up: AtomicBool,
    checkouts: AtomicU32,
}

impl Flaky {
    fn around(pool: &PgPool) -> Arc<Self> {
        Arc::new(Self {
            pool: Some(pool.clone()),
            ..Self::default()
        })
    }
}

impl Database for Flaky {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.checkouts.fetch_add(1, SeqCst);
        if let Some(pool) = self.pool.as_ref().filter(|_| self.is_up.load(SeqCst)) {
            return Database::connect(pool).await;
        }
        sleep(POOL_TIMEOUT).await;
        Err(DatabaseError::new(None, "pool timed out"))
    }
}

fn account(locks: &LockManager) -> LockRequest {
    locks.lock("account").ttl(TTL)
}

async fn call(lock: LockRequest, db: impl Database) -> Result<(), LockError> {
    lock.transaction(db)
        .run(|_, _| Box::pin(async { Ok(()) }))
        .await?
}

async fn remember(lock: LockRequest, db: &Arc<Flaky>) -> Result<u32, LockError> {
    let lock = lock.remember(HOUR).database(Arc::clone(db));
    Ok(lock.run(|_| async { Ok::<_, LockError>(1) }).await??.value)
}

#[track_caller]
fn assert_down<T: std::fmt::Debug>(result: Result<T, LockError>) {
    let error = result.unwrap_err();
    assert!(
        matches!(error, LockError::DatabaseDown { .. })
            && error.to_string().contains("pool timed out"),
        "{error}"
    );
}

#[tokio::test]
async fn refused_and_silent_connections_do_not_block_a_healthy_pool() {
    let (_postgres, healthy) = start().await;
    let [refusing, silent] = [(); 2].map(|()| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    let silent = silent.listen(16).unwrap();
    for address in [refusing.local_addr(), silent.local_addr()] {
        let url = format!("postgres://tests@{}/tests", address.unwrap());
        let dead = PgPoolOptions::new().acquire_timeout(HOUR);
        let (dead, locks) = (dead.connect_lazy(&url).unwrap(), alone());
        let blocked = || call(account(&locks).wait(HOUR), dead.clone());
        // The first client disconnects before any timeout of the pool or the library.
        timeout(2 * SECOND, blocked()).await.unwrap_err();
        for _ in 0..3 {
            tokio::select! {
                biased;
                ended = blocked() => panic!("{ended:?}"),
                ended = call(account(&locks).wait(DEADLINE), &healthy) => ended.unwrap(),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queued_calls_wait_for_the_database_concurrently() {
    for has_transaction in [true, false] {
        let (locks, db, began) = (alone(), Arc::<Flaky>::default(), Instant::now());
        let calls = (0..10).map(|_| async {
            let lock = account(&locks).wait(2 * POOL_TIMEOUT);
            if has_transaction {
                assert_down(call(lock, &db).await);
            } else {
                assert_down(remember(lock, &db).await);
            }
        });
        join_all(calls).await;
        assert!(began.elapsed() < 3 * POOL_TIMEOUT, "{:?}", began.elapsed());
    }
}

#[tokio::test]
async fn queued_calls_outlast_a_short_outage() {
    let (_postgres, pool) = start().await;
    let (locks, db) = (alone(), Flaky::around(&pool));
    let calls = (0..10).map(|_| call(account(&locks).wait(HOUR), &db));
    let (results, ()) = tokio::join!(join_all(calls), async {
        let have_asked = || db.checkouts.load(SeqCst) >= 10;
        lock_tests::eventually(DEADLINE, "all calls wait for the pool", have_asked).await;
        db.is_up.store(true, SeqCst);
    });
    assert_eq!(results.iter().flatten().count(), 9);
}

/// A database that is unreachable until the given time, and then responds to every query without a row, or with the
/// given error code. It does no I/O, so a test can pause the clock.
#[derive(Clone, Copy)]
struct BackAt(Instant, Option<&'static str>);

impl Database for BackAt {
    type Session = Self;

    async fn connect(&self) -> Result<Self, DatabaseError> {
        sleep(POOL_TIMEOUT).await;
        if Instant::now() < self.0 {
            return Err(DatabaseError::new(None, "pool timed out"));
        }
        Ok(*self)
    }
}

impl Session for BackAt {
    type Connection = Self;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut Self {
        self
    }

    async fn query(
        &mut self,
        _: &'static str,
        _: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        let error = self
            .1
            .map(|code| DatabaseError::new(Some(code), "as planned"));
        error.map_or(Ok(None), Err)
    }

    async fn begin(&mut self, _: &'static str) -> Result<(), DatabaseError> {
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        Ok(())
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        Ok(())
    }

    fn discard(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_the_database_counts_towards_the_wait_for_the_lock() {
    let (locks, began) = (alone(), Instant::now());
    let db = BackAt(began + 30 * SECOND, None);
    assert_down(call(account(&locks), db).await);

    let (waited, _other) = tokio::join!(call(account(&locks).wait(60 * SECOND), db), async {
        sleep(SECOND).await;
        account(&locks).acquire().await.unwrap()
    });
    assert!(waited.unwrap_err().is_busy());
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn only_the_first_call_after_a_recovery_tests_its_pool() {
    let ((_postgres, pool), fleet) = (start().await, lock_tests::Fleet::start(1));
    let locks = fleet.patient_manager().await;
    let (db, healthy) = (Flaky::around(&pool), Flaky::around(&pool));
    // Before PostgreSQL 14, the first transaction of a process takes two checkouts.
    call(account(&locks), &pool).await.unwrap();
    assert_down(call(account(&locks), &db).await);
    for (db, checkouts) in [(&healthy, 1), (&db, 2), (&db, 1)] {
        db.is_up.store(true, SeqCst);
        db.checkouts.store(0, SeqCst);
        call(account(&locks), db).await.unwrap();
        assert_eq!(db.checkouts.load(SeqCst), checkouts);
    }
}

#[tokio::test]
async fn a_slow_conflict_is_not_an_outage() {
    struct Slow(Arc<Flaky>);

    impl Database for Slow {
        type Session = <PgPool as Database>::Session;

        async fn connect(&self) -> Result<Self::Session, DatabaseError> {
            sleep(POOL_TIMEOUT).await;
            self.0.connect().await
        }
    }

    let (_postgres, pool) = start().await;
    let db = Arc::new(Slow(Flaky::around(&pool)));
    db.0.is_up.store(true, SeqCst);
    let pay = async |locks: &LockManager, cents: u32| {
        let lock = locks.lock("pay").ttl(TTL).remember(HOUR).request(&cents);
        let call = lock.database(Arc::clone(&db)).run(|lease| async move {
            lease.point_of_no_return().await.unwrap();
            Err::<(), _>("leaves an in-doubt marker")
        });
        call.await
    };
    pay(&alone(), 1).await.unwrap().unwrap_err();
    let locks = alone();
    let error = pay(&locks, 2).await.unwrap_err();
    assert_matches!(error, LockError::Conflict { .. });

    db.0.checkouts.store(0, SeqCst);
    call(account(&locks), &db).await.unwrap();
    assert_eq!(db.0.checkouts.load(SeqCst), 1);
}

#[tokio::test]
async fn a_call_with_hold_at_least_succeeds_after_a_recovery() {
    let ((_postgres, pool), locks) = (start().await, alone());
    let db = Flaky::around(&pool);
    assert_down(call(account(&locks), &db).await);
    db.is_up.store(true, SeqCst);
    call(account(&locks).hold_at_least(TTL), &db).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stored_results_errors_and_shutdown_work_during_an_outage() {
    logs::capture();
    let (locks, db) = (alone(), Arc::<Flaky>::default());
    let paid = || locks.lock("paid").ttl(TTL);
    let stored = paid().remember(HOUR).run(|_| async { Ok::<_, ()>(7) });
    stored.await.unwrap().unwrap();
    assert_down(call(account(&locks), &db).await);

    assert_eq!(remember(paid(), &db).await.unwrap(), 7);
    let invalid = call(locks.lock("").ttl(TTL), &db).await;
    assert_matches!(invalid, Err(LockError::InvalidKey { .. }));
    assert_eq!(db.checkouts.load(SeqCst), 1);

    assert_down(call(account(&locks).name("probing"), &db).await);
    let log = logs::captured();
    assert!(
        log.lines()
            .any(|line| line.contains("transaction failed") && line.contains("probing")),
        "{log}"
    );

    let (waiting, report) = tokio::join!(call(account(&locks), &db), async {
        sleep(POOL_TIMEOUT / 2).await;
        locks.shutdown(HOUR).await
    });
    assert_matches!(waiting, Err(LockError::ShuttingDown { .. }));
    assert_eq!((report.stopped, report.left), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_stored_during_the_wait_for_the_database_is_replayed() {
    let (locks, db) = (
        alone(),
        Arc::new(BackAt(Instant::now() + 10 * SECOND, None)),
    );
    assert_down(call(account(&locks), &db).await);

    let pay = || locks.lock("pay").ttl(TTL).wait(HOUR).remember(HOUR);
    let waiting = pay().database(&db).run(|_| async { Ok::<_, ()>(1) });
    let (waited, other) = tokio::join!(waiting, async {
        sleep(SECOND).await;
        pay().run(|_| async { Ok::<_, ()>(7) }).await
    });
    assert!(other.unwrap().unwrap().is_fresh);
    assert_eq!(waited.unwrap().unwrap().value, 7);
}

#[tokio::test(start_paused = true)]
async fn a_ping_that_the_server_cancels_is_an_outage_and_no_locked_row() {
    let (locks, began) = (alone(), Instant::now());
    let db = BackAt(began + SECOND, Some("57014"));
    assert_down(call(account(&locks), db).await);

    let error = call(account(&locks), db).await.unwrap_err();
    assert_matches!(error, LockError::DatabaseDown { .. });
    assert_eq!(began.elapsed().as_secs(), 1);
}
