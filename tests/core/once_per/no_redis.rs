//! The node `none`. Each manager stands for a replica, and the replicas share only their database.

use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::{ConfigError, LockRequest, distributed_lock};
use lock_tests::{DEADLINE, eventually, logs};
use std::assert_matches;
use std::time::{Instant, SystemTime};

fn replica() -> LockManager {
    let builder = LockManager::builder().node("none");
    builder.prefix("shop:").build().unwrap()
}

async fn start_replicas(db: &PgPool) -> [LockManager; 4] {
    let replicas = [(); 4].map(|()| replica());
    for locks in &replicas {
        locks.scope(create_table(db)).await.unwrap();
    }
    replicas
}

#[track_caller]
fn assert_needs_redis<T: std::fmt::Debug>(outcome: Result<T, LockError>) {
    let error = outcome.unwrap_err();
    assert_matches!(error, LockError::NotConfigured { .. });
    let message = error.to_string();
    assert!(
        message.starts_with("this function needs Redis"),
        "{message}"
    );
}

#[distributed_lock(once_per = "none-a:{id}", ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn without_key(db: &PgPool, id: u8) -> Result<i64, Error> {
    book(tx, &format!("without key {id}"), "").await
}

#[distributed_lock(key = "account", once_per = "none-b:{id}", ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn with_key(db: &PgPool, id: u8) -> Result<i64, Error> {
    book(tx, "shared", "").await
}

#[distributed_lock(key = "account", once_per = "none-c:{id}", redis = unused, ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn unused(db: &PgPool, id: u8) -> Result<i64, Error> {
    book(tx, "shared", "").await
}

#[distributed_lock(keys = ["other", "account"], redis = optional, ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn transaction(db: &PgPool) -> Result<i64, Error> {
    book(tx, "shared", "").await
}

#[distributed_lock(
    key = "account",
    idempotency_key = "none-d:{id}",
    remember = "1h",
    request = &id,
    redis = optional,
    ttl = "30s",
    wait = "1m",
    database = db,
    transaction = tx,
)]
async fn long_form(db: PgPool, id: u8) -> Result<i64, Error> {
    book(tx, "shared", "").await
}

#[distributed_lock(key = "none-tick", tick = u64::from(id), max_hold = "1m", redis = optional, ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn numbered(db: &PgPool, id: u8) -> Result<(), Error> {
    book(tx, &format!("tick {id}"), "").await.map(drop)
}

#[distributed_lock(
    key = "none-cron",
    cron = "0 3 29 2 *",
    catch_up = "3000d",
    max_hold = "10m",
    redis = optional,
    database = db,
    transaction = tx,
)]
async fn nightly(db: PgPool) -> Result<(), Error> {
    book(tx, "nightly", "").await.map(drop)
}

fn warnings() -> Vec<String> {
    let is_warning = |line: &&str| line.starts_with("WARN") || line.starts_with("ERROR");
    let log = logs::captured();
    log.lines().filter(is_warning).map(String::from).collect()
}

#[tokio::test]
async fn each_call_that_it_serves_happens_once_and_excludes_other_replicas() {
    let (postgres, db) = start().await;
    logs::capture();
    let replicas = start_replicas(&db).await;
    assert!(replicas[0].ready().await);

    for id in 1..=3 {
        let calls = async || {
            let results = (
                without_key(&db, id).await.unwrap(),
                with_key(&db, id).await.unwrap(),
                unused(&db, id).await.unwrap(),
                long_form(db.clone(), id).await.unwrap(),
            );
            transaction(&db).await.unwrap();
            numbered(&db, id).await.unwrap();
            results
        };
        let results = join_all(replicas.iter().map(|it| it.scope(Box::pin(calls())))).await;
        assert!(results.iter().all(|it| *it == results[0]), "{results:?}");
    }

    // Each round has three payments from the shared account, and a transaction of each replica.
    let shared =
        "SELECT count(*), count(DISTINCT rows_before) FROM ledger WHERE account = 'shared'";
    assert_eq!(postgres.query(shared), "21|21");
    let others = "SELECT count(*), count(DISTINCT account) FROM ledger WHERE account <> 'shared'";
    assert_eq!(postgres.query(others), "6|6");
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test]
async fn a_repeated_cron_job_commits_once_without_a_warning() {
    let (postgres, db) = start().await;
    logs::capture();
    let replicas = start_replicas(&db).await;
    for locks in &replicas {
        let db = db.clone();
        tokio::spawn(locks.repeat(move || nightly(db.clone())));
    }

    for locks in &replicas {
        lock_tests::eventually_async(DEADLINE, "the replica knows of the run", || async {
            let job = locks.inspect("none-cron").await.unwrap();
            job.last_run.ok_or("it has no record")
        })
        .await;
    }
    assert_eq!(rows(&postgres), "1");
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test]
async fn any_other_call_is_refused_before_its_body() {
    let db = sqlite().await;
    let locks = replica();
    let lock = || locks.lock("k").ttl(TTL);
    let never = |_| async { Err::<(), _>("the body has run") };
    let in_transaction = async |request: LockRequest| {
        let request = request.transaction(&db);
        request.run(move |_, lease| Box::pin(never(lease))).await
    };

    assert_needs_redis(lock().acquire().await);
    assert_needs_redis(lock().run(never).await);
    assert_needs_redis(lock().permits(3).run(never).await);
    assert_needs_redis(locks.lock_all(["a", "b"]).run(never).await);
    assert_needs_redis(lock().every(HOUR).run(never).await);
    assert_needs_redis(lock().cron("0 3 29 2 *").run(never).await);
    assert_needs_redis(lock().tick(7_u64).run(never).await);
    assert_needs_redis(lock().remember(HOUR).run(never).await);
    assert_needs_redis(lock().remember(HOUR).database(&db).run(never).await);
    assert_needs_redis(in_transaction(lock()).await);
    assert_eq!(locks.stats().acquired, 0);
}

#[tokio::test]
async fn repeat_and_lead_log_their_refusal() {
    logs::capture();
    let locks = replica();
    let job = locks.lock("job").name("report").cron("0 3 29 2 *");
    assert_needs_redis(locks.repeat(move || job.clone().run(|_| async {})).await);
    assert_needs_redis(locks.lead("leader").name("plain").run(|_| async {}).await);
    let restarting = locks.lead("leader").name("restarting").restart();
    assert_needs_redis(restarting.run(|_| async {}).await);

    for part in ["repeat has ended", "report", "plain", "restarting"] {
        eventually(DEADLINE, part, || {
            warnings().iter().any(|line| {
                line.starts_with("ERROR") && line.contains(part) && line.contains("needs Redis")
            })
        })
        .await;
    }
}

#[test]
fn it_needs_a_prefix_also_in_code() {
    let built = LockManager::builder().node("none").build();
    assert_matches!(built, Err(ConfigError::Variable { name: "prefix", .. }));
}

/// `memory()` follows tokio's clock, so it would be a day ahead.
#[tokio::test(start_paused = true)]
async fn due_times_follow_the_system_clock() {
    let (locks, began) = (replica(), Instant::now());
    let db = PgPool::connect_lazy("postgres://tests@localhost/shop?host=/nonexistent").unwrap();
    let due_in = async || {
        let job = locks.lock("k").redis_is_optional().cron("0 3 29 2 *");
        let job = job.catch_up(Duration::from_secs(1)).transaction(&db);
        match job.run(|_, _| Box::pin(async { Ok::<_, ()>(()) })).await {
            Err(LockError::NotDue { due_in, .. }) => SystemTime::now() + due_in,
            other => panic!("{other:?}"),
        }
    };

    let before = due_in().await;
    tokio::time::advance(24 * HOUR).await;
    let moved = before.duration_since(due_in().await).unwrap_or_default();
    assert!(moved <= began.elapsed() + HOUR, "{moved:?}");
}
