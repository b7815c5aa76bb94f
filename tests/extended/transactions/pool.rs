//! What calls cost the pool.

use super::*;
use futures_util::future::{join_all, try_join_all};
use lock_runtime::distributed_lock;
use lock_tests::{DEADLINE, dropped_after, eventually};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::sqlite::SqlitePoolOptions;
use tokio::sync::Notify;

#[distributed_lock(key = "account", ttl = "30s", wait = forever, database = db, transaction = tx)]
async fn deposit(db: &PgPool) -> Result<i64, Error> {
    book(tx, "account", "").await
}

#[tokio::test]
async fn a_cancelled_call_returns_no_open_transaction_to_the_pool() {
    let ((postgres, _), locks) = (start().await, alone());
    let db = connect(&postgres.url(), 1).await;
    for polls in 0..40 {
        let _ = dropped_after(polls, locks.scope(deposit(&db))).await;
        let mut next = db.acquire().await.unwrap();
        // A savepoint only works in a transaction.
        let error = sqlx::query("SAVEPOINT s")
            .execute(&mut *next)
            .await
            .unwrap_err();
        assert_eq!(
            error.into_database_error().unwrap().code().unwrap(),
            "25P01"
        );
    }
    locks.scope(deposit(&db)).await.unwrap();
    assert_eq!(
        postgres.query("SELECT count(*) = count(DISTINCT rows_before) FROM ledger"),
        "t"
    );
}

/// The abandoned claim waits behind a trigger until the next holder is in its body.
#[tokio::test]
async fn the_late_claim_of_a_cancelled_call_does_not_displace_the_next_holder() {
    let ((postgres, db), locks) = (start().await, alone());
    postgres.query(
        "CREATE FUNCTION late() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END'",
);
    postgres.query(
"CREATE TRIGGER late BEFORE INSERT ON lock_claims_v1 FOR EACH ROW WHEN (current_setting('application_name') = 'late') EXECUTE FUNCTION late()",
    );
    let late = connect(&(postgres.url() + "&application_name=late"), 1).await;
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT pg_advisory_xact_lock(1)");
    close.execute(&mut *gate).await.unwrap();
    tokio::select! {
        ended = locks.scope(deposit(&late)) => panic!("{ended:?}"),
        () = until(&postgres, WAITING, "1") => {}
    }
    let next = locks.lock("account").ttl(TTL).wait_forever();
    let next = next.transaction(&db).run(|_, _| {
        Box::pin(async move {
            gate.rollback().await?;
            late.acquire().await.map(drop)
        })
    });
    next.await.unwrap().unwrap();
}

#[distributed_lock(key = "{key}", ttl = "1s", database = db, transaction = tx)]
async fn try_once(db: &PgPool, key: &str) -> Result<i64, Error> {
    book(tx, key, "").await
}

#[tokio::test]
async fn calls_that_give_up_on_a_locked_row_or_table_return_their_connections() {
    let (postgres, other) = start().await;
    let db = connect(&postgres.url(), 2).await;
    for lock in [
        "INSERT INTO lock_claims_v1 (key, owner) VALUES ('hot', '')",
        "LOCK TABLE lock_claims_v1",
    ] {
        let mut frozen = other.begin().await.unwrap();
        sqlx::query(lock).execute(&mut *frozen).await.unwrap();
        let locks = alone();
        for _ in 0..2 {
            let call = locks.scope(deposit_on(&db, "hot"));
            tokio::select! {
                ended = call => panic!("{ended:?}"),
                () = until(&postgres, WAITING, "1") => {}
            }
            until(&postgres, WAITING, "0").await;
        }
        let error = lock_error(locks.scope(try_once(&db, "hot")).await);
        assert_eq!(error.http_status(), 503, "{error}");
        // Calls that still wait leave room for other work too.
        let waiting = join_all((0..6).map(|_| alone().scope(deposit_on(&db, "hot"))));
        let others = async {
            until(
                &postgres,
                "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted",
                "t",
            )
            .await;
            try_join_all((0..2).map(|_| db.acquire())).await.unwrap();
        };
        tokio::select! {
            ended = waiting => panic!("{ended:?}"),
            () = others => {}
        }
    }
}

#[distributed_lock(key = "{key}", ttl = "30s", wait = forever, database = db, transaction = tx)]
async fn deposit_on(db: &PgPool, key: &str) -> Result<i64, Error> {
    book(tx, key, "").await
}

/// The process of the server for one connection. It does not answer until this is dropped.
struct Silent(Pid);

impl Silent {
    async fn make(connection: &mut sqlx::PgConnection) -> Self {
        let pid = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(connection);
        let pid = Pid::from_raw(pid.await.unwrap()).unwrap();
        kill_process(pid, Signal::STOP).unwrap();
        Self(pid)
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        kill_process(self.0, Signal::CONT).ok();
    }
}

#[tokio::test]
async fn a_silent_connection_loses_its_place_in_the_pool() {
    #[derive(Clone, Copy, PartialEq)]
    enum End {
        Commit,
        Error,
        HangUp,
    }
    let (postgres, _) = start().await;
    let case = async |(number, end): (usize, End)| {
        let (db, locks) = (connect(&postgres.url(), 1).await, alone());
        let (send, silent) = tokio::sync::oneshot::channel();
        let lock = locks.lock(number.to_string()).ttl(Duration::from_secs(8));
        let mut call = Box::pin(lock.transaction(&db).run(move |tx, _| {
            Box::pin(async move {
                assert!(send.send(Silent::make(tx).await).is_ok());
                if end == End::HangUp {
                    sqlx::query("SELECT 1").execute(tx).await.unwrap();
                }
                (end == End::Commit).then_some(()).ok_or(())
            })
        }));
        let _silent = tokio::select! {
            ended = &mut call => panic!("{ended:?}"),
            silent = silent => silent.unwrap(),
        };
        if end != End::HangUp {
            assert!(!matches!((&mut call).await, Ok(Ok(()))));
        }
        drop(call);
        let key = format!("next:{number}");
        locks.scope(deposit_on(&db, &key)).await.unwrap();
    };
    let ends = [End::Commit, End::Error, End::HangUp];
    join_all(ends.into_iter().enumerate().map(case)).await;
}

#[tokio::test]
async fn a_connection_that_is_silent_or_read_only_at_the_claim_is_replaced() {
    let ((postgres, _), locks) = (start().await, alone());
    let options = PgPoolOptions::new().test_before_acquire(false);
    let db = options.max_connections(1).connect_lazy(&postgres.url());
    let db = db.unwrap();
    let is_idle = || db.num_idle() == 1;

    let demote = sqlx::query("SET default_transaction_read_only = on");
    demote.execute(&db).await.unwrap();
    assert!(lock_error(locks.scope(deposit(&db)).await).is_outage());
    locks.scope(deposit(&db)).await.unwrap();

    let pid = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&db);
    let silent = Silent(Pid::from_raw(pid.await.unwrap()).unwrap());
    eventually(DEADLINE, "the connection is in the pool", is_idle).await;
    kill_process(silent.0, Signal::STOP).unwrap();
    assert!(lock_error(locks.scope(try_once(&db, "other")).await).is_outage());
    locks.scope(deposit(&db)).await.unwrap();
}

#[tokio::test]
async fn a_cancelled_call_does_not_wipe_sqlite_in_memory() {
    #[distributed_lock(key = "k", ttl = "30s", wait = forever, database = db, transaction = tx)]
    async fn sell(db: &sqlx::SqlitePool, go: &Notify) -> Result<(), Error> {
        let insert = sqlx::query("INSERT INTO sales VALUES (1)");
        insert.execute(tx).await?;
        go.notified().await;
        Ok(())
    }
    // With its test, the pool itself closes a connection whose caller is cancelled.
    let options = SqlitePoolOptions::new().test_before_acquire(false);
    let db = options.max_connections(1).connect("sqlite::memory:");
    let (db, locks) = (db.await.unwrap(), alone());
    create_table(&db).await.unwrap();
    let create = sqlx::query("CREATE TABLE sales (n BIGINT)");
    create.execute(&db).await.unwrap();
    for polls in (0..20).cycle().take(200) {
        let go = Notify::new();
        tokio::select! {
            ended = dropped_after(polls, locks.scope(sell(&db, &go))) => assert!(ended.is_none()),
            () = tokio::time::sleep(Duration::from_millis(10)) => {}
        }
        let count = sqlx::query_scalar("SELECT count(*) FROM sales").fetch_one(&db);
        assert_eq!(count.await.ok(), Some(0_i64), "{polls}");
    }
}

#[tokio::test]
async fn a_connection_that_is_slow_to_open_is_not_interrupted() {
    let (postgres, _) = start().await;
    let opened = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counter = opened.clone();
    let options = PgPoolOptions::new().acquire_timeout(Duration::from_secs(16));
    let options = options.after_connect(move |_, _| {
        counter.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        Box::pin(async {
            tokio::time::sleep(Duration::from_secs(11)).await;
            Ok(())
        })
    });
    let db = options.connect_lazy(&postgres.url()).unwrap();
    let keys: Vec<_> = (0..30).map(|key| key.to_string()).collect();
    let calls = keys.iter().map(|key| alone().scope(deposit_on(&db, key)));
    try_join_all(calls).await.unwrap();
    assert_eq!(opened.load(std::sync::atomic::Ordering::SeqCst), 10);
}

/// Some bodies take all other connections. That would never end if a waiting call had one.
#[distributed_lock(key = "account", ttl = "30s", wait = forever, database = db, transaction = tx)]
async fn use_the_rest(db: &PgPool, same: &PgPool, call: u32) -> Result<(), Error> {
    if call.is_multiple_of(100) {
        try_join_all((0..9).map(|_| same.acquire())).await?;
        book(tx, "account", "").await?;
    }
    Ok(())
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn five_thousand_callers_of_one_key_use_one_connection() {
        let ((postgres, db), locks) = (start().await, alone());
        let calls = (0..5000).map(|call| locks.scope(use_the_rest(&db, &db, call)));
        try_join_all(calls).await.unwrap();
        let seen = postgres.query("SELECT count(DISTINCT rows_before) FROM ledger");
        assert_eq!(seen, "50");
    }

    /// Calls arrive at five times the rate that the pool can serve. Returns the commits in the second half of the time.
    async fn overload(db: &PgPool, tag: &str, wait: Duration) -> usize {
        const TIME: Duration = Duration::from_secs(8);
        let (locks, began) = (alone(), tokio::time::Instant::now());
        let calls = (0..800).map(|call| {
            let lock = locks.lock(format!("{tag}:{call}"));
            let lock = lock.ttl(Duration::from_secs(2)).wait(wait);
            async move {
                tokio::time::sleep_until(began + TIME * call / 800).await;
                let work = lock.transaction(db);
                let work = work.run(|tx, _| Box::pin(sqlx::query(WORK).execute(tx)));
                match work.await {
                    Ok(done) => done.is_ok() && (TIME / 2..TIME).contains(&began.elapsed()),
                    Err(error) if matches!(error.http_status(), 503) => false,
                    Err(error) => panic!("{error}"),
                }
            }
        });
        let calls: Vec<_> = calls.collect();
        let plain = join_all(calls).await;
        plain.into_iter().filter(|counts| *counts).count()
    }

    const WORK: &str = "SELECT pg_sleep(0.1)";

    /// For comparison in `scripts/bench --recipes`, a pool of the same size serves plain transactions at the same time.
    #[tokio::test]
    async fn an_overloaded_pool_keeps_committing() {
        let (postgres, _) = start().await;
        // Each test of a connection takes a moment, as in a real network.
        let pool = |timeout| {
            let options = PgPoolOptions::new().max_connections(2);
            let options = options.acquire_timeout(Duration::from_secs(timeout));
            let options = options.before_acquire(|connection, _| {
                Box::pin(async {
                    let pause = sqlx::query("SELECT pg_sleep(0.015)");
                    pause.execute(connection).await.map(|_| true)
                })
            });
            let options = options.after_connect(|connection, _| {
                Box::pin(async {
                    let pause = sqlx::query("SELECT pg_sleep(0.03)");
                    pause.execute(connection).await.map(drop)
                })
            });
            options.connect_lazy(&postgres.url()).unwrap()
        };
        let (patient, impatient, plain) = (pool(30), pool(2), pool(30));
        let serve = async |_| {
            let (began, mut commits) = (std::time::Instant::now(), 0);
            while began.elapsed().as_secs() < 8 {
                let mut tx = plain.begin().await.unwrap();
                sqlx::query(WORK).execute(&mut *tx).await.unwrap();
                tx.commit().await.unwrap();
                commits += usize::from(began.elapsed().as_secs() >= 4);
            }
            commits
        };
        let (ours, of_pool, served) = tokio::join!(
            overload(&patient, "our limit", Duration::ZERO),
            overload(&impatient, "limit of the pool", HOUR),
            join_all((0..2).map(serve)),
        );
        let plain: usize = served.iter().sum();
        println!(
            "measured: {ours} commits with our time limit, {of_pool} with the pool's, and {plain} in plain SQL without an overload"
        );
        assert!(ours > 0 && of_pool > 0, "{ours}, {of_pool}");
    }
}
