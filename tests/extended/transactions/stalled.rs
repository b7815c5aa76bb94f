//! A database that is slow, briefly away or behind a paused pooler costs no more than `docs/reference/databases.md` says.

use super::*;
use futures_util::future::join_all;
use lock_runtime::LockRequest;
use lock_runtime::transaction::{Database, DatabaseError};
use lock_tests::DEADLINE;
use std::assert_matches;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than the 250 ms after which a failure marks a pool as unreachable.
const SLOW: Duration = Duration::from_millis(300);

/// A pool in which each checkout first passes a gate.
struct Gated<G> {
    pool: PgPool,
    gate: G,
    checkouts: AtomicU32,
}

trait Gate: Send + Sync {
    fn pass(&self) -> impl Future<Output = Result<(), DatabaseError>> + Send;
}

/// Each checkout needs a permit.
impl Gate for Semaphore {
    async fn pass(&self) -> Result<(), DatabaseError> {
        self.acquire().await.unwrap().forget();
        Ok(())
    }
}

/// Checkouts time out until the value is true.
impl Gate for watch::Sender<bool> {
    async fn pass(&self) -> Result<(), DatabaseError> {
        let mut is_up = self.subscribe();
        let opened = timeout(SLOW, is_up.wait_for(|is_up| *is_up)).await;
        opened
            .map(drop)
            .map_err(|_| DatabaseError::new(None, "pool timed out"))
    }
}

/// Says for each checkout whether it succeeds or times out.
struct Script(Mutex<VecDeque<bool>>);

impl Gate for Script {
    async fn pass(&self) -> Result<(), DatabaseError> {
        if self.0.lock().unwrap().pop_front() == Some(true) {
            return Ok(());
        }
        sleep(SLOW).await;
        Err(DatabaseError::new(None, "pool timed out"))
    }
}

impl<G: Gate> Database for Gated<G> {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.checkouts.fetch_add(1, SeqCst);
        self.gate.pass().await?;
        Database::connect(&self.pool).await
    }
}

fn gated<G>(pool: PgPool, gate: G) -> Arc<Gated<G>> {
    Arc::new(Gated {
        pool,
        gate,
        checkouts: AtomicU32::new(0),
    })
}

async fn call(lock: LockRequest, db: impl Database) -> Result<(), LockError> {
    lock.transaction(db)
        .run(|_, _| Box::pin(async { Ok(()) }))
        .await?
}

#[track_caller]
fn assert_down(result: Result<(), LockError>) {
    let error = result.unwrap_err();
    assert_matches!(error, LockError::DatabaseDown { .. });
}

#[tokio::test]
async fn a_call_that_has_waited_for_a_busy_pool_twice_does_not_mark_it() {
    let ((_postgres, pool), locks) = (start().await, alone());
    let db = gated(pool, Semaphore::new(0));
    let account = || locks.lock("account").ttl(TTL);
    let disconnect_at_checkout = async |number| {
        let is_waiting = || db.checkouts.load(SeqCst) == number;
        tokio::select! {
            ended = call(account(), &db) => panic!("{ended:?}"),
            () = async {
                lock_tests::eventually(DEADLINE, "the call waits for the pool", is_waiting).await;
                sleep(SLOW).await;
            } => {}
        }
    };
    disconnect_at_checkout(1).await;
    // The pool is marked, so the next call probes it. Its client disconnects during the second checkout.
    db.gate.add_permits(1);
    disconnect_at_checkout(3).await;

    db.gate.add_permits(2);
    call(account(), &db).await.unwrap();
    assert_eq!(db.checkouts.load(SeqCst), 4, "it probed the pool again");
}

#[tokio::test]
async fn a_second_outage_marks_the_pool_again() {
    let ((_postgres, pool), locks) = (start().await, alone());
    let db = gated(
        pool,
        Script(Mutex::new([false, true, false, true, true].into())),
    );
    let account = || locks.lock("account").ttl(TTL);
    // The first call finds the outage. The second one's probe succeeds, but its own checkout does not.
    for _ in 0..2 {
        assert_down(call(account(), &db).await);
    }
    call(account(), &db).await.unwrap();
    assert_eq!(db.checkouts.load(SeqCst), 5, "it did not probe the pool");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_marked_pool_has_the_documented_bound() {
    /// Times out after 30 s, as sqlx does by default.
    struct Exhausted;

    impl Database for Exhausted {
        type Session = <PgPool as Database>::Session;

        async fn connect(&self) -> Result<Self::Session, DatabaseError> {
            sleep(30 * SECOND).await;
            Err(DatabaseError::new(None, "pool timed out"))
        }
    }

    let (locks, db) = (alone(), Arc::new(Exhausted));
    let account = || locks.lock("account").ttl(8 * SECOND);
    assert_down(call(account(), &db).await);
    let ended = timeout(46 * SECOND, call(account().wait(35 * SECOND), &db)).await;
    assert_down(ended.expect("wait, ttl and 2 s"));

    let outer = locks.lock("outer").ttl(TTL);
    let nested = outer.run(|_| timeout(19 * SECOND, call(account().wait_forever(), &db)));
    let ended = nested.await.unwrap();
    assert_down(ended.expect("twice the ttl, and 2 s"));
}

#[tokio::test]
async fn queued_calls_outlast_an_outage_that_is_longer_than_their_ttl() {
    let (_postgres, pool) = start().await;
    let waits: [fn(LockRequest) -> LockRequest; 2] =
        [|lock| lock.wait(HOUR), LockRequest::wait_forever];
    let outages = waits.map(async |wait| {
        let (locks, db) = (alone(), gated(pool.clone(), watch::Sender::new(false)));
        let key = format!("account:{:p}", Arc::as_ptr(&db));
        let lock = || wait(locks.lock(key.clone()).ttl(5 * SECOND));
        let calls = join_all((0..4).map(|_| call(lock(), &db)));
        let (results, ()) = tokio::join!(calls, async {
            sleep(7 * SECOND).await;
            db.gate.send_replace(true);
        });
        // The first call detects the outage.
        assert!(results[1..].iter().all(Result::is_ok), "{results:?}");
    });
    join_all(outages).await;
}

/// Counts checkouts instead of measuring the time, because each attempt takes one statement timeout.
async fn gives_up_after_one_attempt(has_idle_connection: bool) {
    let (postgres, _) = start().await;
    let pooler = postgres.pooler(1);
    // Without its test, the pool hands out an idle connection, whose statements the pooler then queues.
    let options = PgPoolOptions::new().test_before_acquire(false);
    let pool = options.connect_lazy(&pooler.url).unwrap();
    // The pooler accepts logins on its own only after it has reached the server once.
    let first = connect(&pooler.url, 1).await;
    first.close().await;
    if has_idle_connection {
        drop(pool.acquire().await.unwrap());
        lock_tests::eventually(DEADLINE, "the connection is idle", || pool.num_idle() == 1).await;
    }
    pooler.admin("PAUSE");

    let (locks, db) = (alone(), gated(pool, watch::Sender::new(true)));
    let account = || locks.lock("account").ttl(8 * SECOND).wait(5 * SECOND);
    let error = call(account(), &db).await.unwrap_err();
    assert!(
        matches!(error, LockError::DatabaseDown { .. })
            && error.to_string().contains("no answer in 12s"),
        "{error}"
    );
    assert_eq!(db.checkouts.load(SeqCst), 1);

    // The failure has marked the pool, so the next call waits for it without the lock.
    let is_probing = || db.checkouts.load(SeqCst) == 2;
    tokio::select! {
        ended = call(account().wait(HOUR), &db) => panic!("{ended:?}"),
        other = async {
            lock_tests::eventually(DEADLINE, "the next call probes the pool", is_probing).await;
            locks.lock("account").ttl(TTL).acquire().await
        } => drop(other.expect("no call holds the lock")),
    }
}

#[tokio::test]
async fn a_call_with_a_new_connection_gives_up_behind_pgbouncer() {
    gives_up_after_one_attempt(false).await;
}

#[tokio::test]
async fn a_call_with_an_idle_connection_gives_up_behind_pgbouncer() {
    gives_up_after_one_attempt(true).await;
}

#[tokio::test]
async fn the_pools_timeout_covers_the_ping_of_an_idle_connection_behind_pgbouncer() {
    let (postgres, _) = start().await;
    let pooler = postgres.pooler(1);
    connect(&pooler.url, 1).await.close().await;
    let options = PgPoolOptions::new().acquire_timeout(5 * SECOND);
    let pool = options.connect(&pooler.url).await.unwrap();
    lock_tests::eventually(DEADLINE, "the connection is idle", || pool.num_idle() == 1).await;
    pooler.admin("PAUSE");
    let db = gated(pool, watch::Sender::new(true));
    let error = call(alone().lock("account").ttl(TTL), &db)
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("in 5.0s (the pool's `acquire_timeout`)"),
        "{error}"
    );
}

#[tokio::test]
async fn a_full_pool_is_named_whichever_timeout_ends_the_wait() {
    let (postgres, _) = start().await;
    let limits = [
        (5 * SECOND, "5.0s (the pool's `acquire_timeout`)"),
        (HOUR, "(this call's own limit"),
    ];
    let calls = limits.map(async |(pool_timeout, limit)| {
        let options = PgPoolOptions::new()
            .max_connections(1)
            .acquire_timeout(pool_timeout);
        let pool = options.connect_lazy(&postgres.url()).unwrap();
        let _taken = pool.acquire().await.unwrap();
        let db = gated(pool, watch::Sender::new(true));
        let account = alone().lock("account").ttl(8 * SECOND);
        let error = call(account, &db).await.unwrap_err().to_string();
        assert!(error.contains("the pool gave no connection in"), "{error}");
        assert!(
            error.contains(limit) && error.contains("slow to connect"),
            "{error}"
        );
    });
    join_all(calls).await;
}

#[tokio::test]
async fn a_queue_timeout_is_not_blamed_on_the_login_behind_pgbouncer() {
    let (postgres, _) = start().await;
    let pooler = postgres.pooler(1);
    let pool = connect(&pooler.url, 2).await;
    let _taken = pool.begin().await.unwrap();
    pooler.admin("SET query_wait_timeout = 1");
    let db = gated(pool, watch::Sender::new(true));
    let error = call(alone().lock("account").ttl(TTL), &db)
        .await
        .unwrap_err();
    assert!(
        error.is_outage()
            && error
                .to_string()
                .contains("pooler is paused or has no free"),
        "{error}"
    );
}
