//! A result that is stored after its caller has returned, and marks that something else replaces.

use super::*;
use lock_runtime::transaction::{Database, DatabaseError};
use lock_tests::eventually;
use std::assert_matches;
use std::sync::atomic::AtomicBool;
use tokio::sync::Notify;

/// A pool that refuses connections while it is down. It can hold one connection up: it gives the first signal, and waits for the second.
struct Switched {
    db: PgPool,
    is_down: AtomicBool,
    rejects_logins: AtomicBool,
    connections: AtomicU32,
    holds: Option<(u32, Arc<[Notify; 2]>)>,
}

impl Switched {
    fn new(db: &PgPool, holds: Option<(u32, Arc<[Notify; 2]>)>) -> Arc<Self> {
        let (db, is_down, connections) = (db.clone(), false.into(), 0.into());
        Arc::new(Self {
            db,
            is_down,
            rejects_logins: false.into(),
            connections,
            holds,
        })
    }
}

impl Database for Switched {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        let number = self.connections.fetch_add(1, SeqCst) + 1;
        if let Some((_, signals)) = self.holds.as_ref().filter(|(held, _)| *held == number) {
            signals[0].notify_one();
            signals[1].notified().await;
        }
        if self.is_down.load(SeqCst) {
            // A password may be rotated during an outage.
            let code = number
                .is_multiple_of(2)
                .then_some("28P01")
                .filter(|_| self.rejects_logins.load(SeqCst));
            return Err(DatabaseError::new(code, "it is down"));
        }
        Database::connect(&self.db).await
    }
}

/// The database is down from the end of the body. A body that finds a mark continues.
async fn unconfirmed(locks: &LockManager, db: &PgPool, key: &str, bytes: usize) -> Arc<Switched> {
    let switched = Switched::new(db, None);
    let lock = locks
        .lock(key)
        .ttl(Duration::from_secs(10))
        .remember(HOUR)
        .request(&500_u32);
    let pool = Arc::clone(&switched);
    let paid = lock.database(&switched).run(move |lease| async move {
        drop(lease.point_of_no_return().await);
        pool.is_down.store(true, SeqCst);
        Ok::<_, ()>("x".repeat(bytes))
    });
    assert!(paid.await.unwrap().unwrap().is_fresh);
    switched
}

#[tokio::test]
async fn a_late_result_only_replaces_the_mark_of_its_call_and_a_shutdown_waits_for_it() {
    let ((postgres, db), locks) = (start().await, alone());
    let in_doubt = async |key| {
        let lock = request(&alone(), key, 500).database(&db);
        lock.run(|lease| charge(lease, Provider::LosesAnswer))
            .await
            .unwrap()
            .unwrap_err();
    };
    in_doubt("pinned by it").await;
    let keys = [
        "cleared",
        "marked again",
        "own",
        "pinned by a retry",
        "pinned by it",
    ];
    let pools = join_all(keys.map(|key| unconfirmed(&locks, &db, key, 1))).await;
    for key in ["cleared", "marked again"] {
        alone().with_database(&db).clear_result(key).await.unwrap();
    }
    join_all(["marked again", "pinned by a retry"].map(in_doubt)).await;
    let mut shutdown = std::pin::pin!(locks.shutdown(HOUR));
    let tries = pools[0].connections.load(SeqCst);
    tokio::select! {
        report = &mut shutdown => panic!("it has not waited: {report:?}"),
        () = eventually(DEADLINE, "it tries again", || pools[0].connections.load(SeqCst) > tries + 1) => {}
    }
    for pool in pools {
        pool.is_down.store(false, SeqCst);
    }
    assert_eq!(shutdown.await.left, 0);
    let kinds = "SELECT string_agg(encode(substr(receipt, 3, 4), 'escape'), ',' ORDER BY key) FROM lock_claims_v1";
    assert_eq!(postgres.query(kinds), ",mark,resu,resu,resu");
}

#[tokio::test]
async fn a_late_result_is_stored_after_a_rejected_login() {
    let ((postgres, db), locks) = (start().await, alone());
    let pool = unconfirmed(&locks, &db, "pay", 1).await;
    pool.rejects_logins.store(true, SeqCst);
    let tries = pool.connections.load(SeqCst);
    eventually(DEADLINE, "it keeps trying", || {
        pool.connections.load(SeqCst) > tries + 2
    })
    .await;
    pool.is_down.store(false, SeqCst);
    locks.shutdown(HOUR).await;
    assert!(postgres.query(RECEIPT).starts_with("1 result"));
}

#[tokio::test]
async fn a_result_that_is_still_unstored_after_a_shutdown_is_logged() {
    logs::capture();
    let ((postgres, db), locks) = (start().await, alone());
    unconfirmed(&locks, &db, "pay", 1).await;
    locks.shutdown(Duration::ZERO).await;

    let is_logged = || logs::captured().contains("the process no longer tries");
    eventually(DEADLINE, "it gives up", is_logged).await;
    assert!(postgres.query(RECEIPT).starts_with("1 mark"));
}

#[tokio::test]
async fn only_a_body_that_was_told_of_a_marker_replaces_it() {
    #[distributed_lock(key = "pay", ttl = "30s", remember = "1h", request = (), database = db, name = "pay")]
    async fn without_lease(db: PgPool, runs: Arc<AtomicU32>) -> Result<bool, Error> {
        runs.fetch_add(1, SeqCst);
        Ok(true)
    }

    let (postgres, db) = start().await;
    let lock = || request(&alone(), "pay", 500).database(&db);
    let first = lock().run(|lease| charge(lease, Provider::LosesAnswer));
    first.await.unwrap().unwrap_err();
    let retry = |asks: bool| {
        lock().run(move |lease| async move {
            Ok::<_, ()>(asks && lease.point_of_no_return().await.is_err())
        })
    };

    let runs = Arc::new(AtomicU32::new(0));
    let blind = alone().scope(without_lease(db.clone(), runs.clone())).await;
    for error in [lock_error(blind), retry(false).await.unwrap_err()] {
        assert_matches!(error, LockError::InDoubt { .. });
    }
    assert_eq!(runs.load(SeqCst), 0);
    assert!(postgres.query(RECEIPT).starts_with("1 mark"));

    assert!(retry(true).await.unwrap().unwrap().is_fresh);
    assert!(alone().scope(without_lease(db, runs)).await.unwrap());
}

#[tokio::test]
async fn on_replay_applies_to_a_result_that_a_rival_stored_first() {
    #[distributed_lock(key = "pay", ttl = "30s", remember = "1h", request = (), database = db, on_replay = |n| n + 100, name = "pay")]
    async fn overtaken(db: PgPool) -> Result<u32, Error> {
        let rival = tokio::spawn(pay(db.clone(), 500, Provider::Charges(7)));
        rival.await.unwrap()?;
        Ok(1)
    }

    let (_postgres, db) = start().await;
    assert_eq!(alone().scope(overtaken(db)).await.unwrap(), 107);
}

#[tokio::test]
async fn an_operator_cannot_clear_a_mark_that_a_retry_has_just_found() {
    let (postgres, db) = start().await;
    for _ in 0..2 {
        pay(&db, 500, Provider::LosesAnswer).await.unwrap_err();
    }
    // The first connection reads the mark, and the second one would clear it.
    let signals = Arc::new([Notify::new(), Notify::new()]);
    let operator = alone().with_database(Switched::new(&db, Some((2, Arc::clone(&signals)))));
    let (cleared, ()) = tokio::join!(operator.clear_result("pay"), async {
        signals[0].notified().await;
        pay(&db, 500, Provider::LosesAnswer).await.unwrap_err();
        signals[1].notify_one();
    });
    assert!(cleared.unwrap_err().is_busy());
    assert!(postgres.query(RECEIPT).starts_with("1 mark"));
}

mod heavy {
    use super::*;

    /// 300 results of 64 kB are more than the 16 MiB that a manager keeps.
    #[tokio::test]
    async fn the_results_that_wait_for_the_database_have_a_bound() {
        let ((postgres, db), locks) = (start().await, alone());
        let keys: Vec<_> = (0..300).map(|key| format!("pay:{key}")).collect();
        let pools = join_all(keys.iter().map(|key| unconfirmed(&locks, &db, key, 64_000))).await;
        for pool in pools {
            pool.is_down.store(false, SeqCst);
        }
        locks.shutdown(HOUR).await;
        let results =
            "SELECT count(*) FROM lock_claims_v1 WHERE substr(receipt, 1, 8) = '1 result'";
        let results: u32 = postgres.query(results).parse().unwrap();
        assert!((200..=262).contains(&results), "{results}");
    }
}
