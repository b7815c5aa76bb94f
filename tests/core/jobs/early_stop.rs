//! A job that returns `Ok` after it has seen a shutdown does not count as done, so another replica runs it.

use super::support::*;
use lock_runtime::{Lease, LockError, LockManager, distributed_lock, installed};
use lock_tests::logs;
use std::assert_matches;
use std::sync::Arc;
use tokio::time::sleep;

const FIRST: u32 = 1;

async fn until_shutdown(lease: &Lease) {
    while !lease.is_shutting_down() {
        sleep(SECOND).await;
    }
}

/// Shuts down during the job.
async fn with_shutdown<T>(job: impl Future<Output = T>) -> T {
    logs::capture();
    let locks = pod();
    let shutdown = async {
        sleep(5 * SECOND).await;
        locks.shutdown(MINUTE).await
    };
    tokio::join!(locks.scope(job), shutdown).0
}

async fn is_done(key: &str) -> bool {
    pod().inspect(key).await.unwrap().last_run.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_cron_or_tick_job_stays_unfinished_however_it_has_seen_the_shutdown() {
    #[distributed_lock(key = "polls", cron = "@daily", lease = lease, max_hold = "30d")]
    async fn polls() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "waits", max_hold = "30d", tick = FIRST, lease = lease, on_cancel = finish)]
    async fn waits() {
        lease.shutting_down().await;
    }
    #[distributed_lock(key = "upper", lease = lease, on_busy = skip)]
    #[distributed_lock(key = "job below", max_hold = "30d", tick = FIRST)]
    async fn job_below() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "job above", max_hold = "30d", tick = FIRST)]
    #[distributed_lock(key = "lower", lease = lease, on_busy = skip)]
    async fn job_above() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "item:{id}", max_hold = "30d", tick = FIRST, lease = lease)]
    async fn item(id: u8) {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "items", max_hold = "30d", tick = FIRST)]
    async fn items() {
        tokio::join!(item(1), item(2), item(3));
    }

    with_shutdown(items()).await;
    with_shutdown(polls()).await;
    with_shutdown(waits()).await;
    with_shutdown(job_below()).await;
    with_shutdown(job_above()).await;
    for key in [
        "items",
        "item:1",
        "polls",
        "waits",
        "job below",
        "job above",
    ] {
        assert!(!is_done(key).await, "{key}");
    }
    assert_eq!(logged("job stopped for a shutdown, so another").len(), 5);
    assert_eq!(logged("lost"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_periodic_job_that_stops_leaves_the_job_around_it_unfinished() {
    #[distributed_lock(key = "step", every = "1h", lease = lease, max_hold = "30d")]
    async fn step() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "nightly", max_hold = "30d", tick = FIRST)]
    async fn nightly() {
        step().await;
    }

    with_shutdown(nightly()).await;
    assert!(!is_done("nightly").await && !is_done("step").await);
}

#[tokio::test(start_paused = true)]
async fn a_tick_job_that_stops_inside_a_periodic_one_stays_unfinished() {
    #[distributed_lock(key = "billing", max_hold = "30d", tick = FIRST, lease = lease)]
    async fn billing() {
        until_shutdown(lease).await;
    }
    #[distributed_lock(key = "poll", every = "1h", max_hold = "30d")]
    async fn poll() {
        billing().await;
    }

    with_shutdown(poll()).await;
    assert!(!is_done("billing").await);
}

#[tokio::test(start_paused = true)]
async fn its_caller_hears_of_no_success_and_its_transaction_rolls_back() {
    #[distributed_lock(key = "rows", max_hold = "30d", tick = FIRST, lease = lease, database = db, transaction = tx)]
    async fn rows(db: &sqlx::PgPool, stops: Option<&LockManager>) -> Result<(), LockError> {
        sqlx::query("INSERT INTO items VALUES (1)")
            .execute(tx)
            .await
            .unwrap();
        if let Some(locks) = stops {
            tokio::select!(() = lease.shutting_down() => {}, _ = locks.shutdown(MINUTE) => {});
        }
        Ok(())
    }

    let job = |lease: Arc<Lease>| async move { until_shutdown(&lease).await };
    let built = with_shutdown(async { installed()?.lock("built").tick(FIRST).run(job).await });
    let error = built.await.unwrap_err().to_string();
    assert!(error.contains("stopped for a shutdown"), "{error}");
    assert!(!is_done("built").await);

    tokio::time::resume();
    let postgres = lock_tests::Postgres::start();
    postgres.query("CREATE TABLE items (id int)");
    let db = sqlx::PgPool::connect(&postgres.url()).await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let locks = pod();
    let error = locks.scope(rows(&db, Some(&locks))).await.unwrap_err();
    assert_matches!(error, LockError::ShuttingDown { .. });
    let count = || sqlx::query_scalar::<_, i64>("SELECT count(*) FROM items").fetch_one(&db);
    assert_eq!(count().await.unwrap(), 0);
    pod().scope(rows(&db, None)).await.unwrap();
    assert_eq!(count().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_plain_function_and_a_job_that_saw_no_shutdown_succeed() {
    #[distributed_lock(key = "plain", lease = lease)]
    async fn plain() -> Result<(), LockError> {
        until_shutdown(lease).await;
        Ok(())
    }
    #[distributed_lock(key = "periodic", every = "1h", max_hold = "30d")]
    async fn periodic() {
        sleep(10 * SECOND).await;
    }
    #[distributed_lock(key = "finishes", max_hold = "30d", tick = FIRST, lease = lease)]
    async fn finishes() -> Result<(), LockError> {
        assert!(!lease.is_shutting_down());
        sleep(10 * SECOND).await;
        Ok(())
    }

    with_shutdown(plain()).await.unwrap();
    with_shutdown(periodic()).await;
    with_shutdown(finishes()).await.unwrap();
    assert!(is_done("periodic").await && is_done("finishes").await);
}

#[tokio::test(start_paused = true)]
async fn another_replica_continues_a_periodic_job_at_once() {
    thread_local!(static ITEMS: std::cell::Cell<u8> = const { std::cell::Cell::new(0) });

    #[distributed_lock(key = "backlog", every = "24h", lease = lease, max_hold = "1h")]
    async fn backlog() {
        while ITEMS.get() < 100 && !lease.is_shutting_down() {
            sleep(SECOND).await;
            ITEMS.set(ITEMS.get() + 1);
        }
    }

    logs::capture();
    let first = pod();
    tokio::spawn(first.repeat(backlog));
    sleep(SECOND).await;
    tokio::spawn(pod().repeat(backlog));
    sleep(20 * SECOND).await;
    first.shutdown(MINUTE).await;

    sleep(2 * MINUTE).await;
    assert_eq!(ITEMS.get(), 100);
    assert_eq!(logged("unknown"), [""; 0]);
    assert_eq!(logged("job stopped for a shutdown, so another").len(), 1);
    assert_eq!(logged("ERROR"), [""; 0]);
}

#[tokio::test]
async fn the_transaction_of_a_periodic_job_that_stops_still_commits() {
    #[distributed_lock(key = "progress", every = "24h", max_hold = "1h", lease = lease, database = db, transaction = tx)]
    async fn progress(db: &sqlx::SqlitePool, locks: &LockManager) -> anyhow::Result<()> {
        sqlx::query("CREATE TABLE done (item)").execute(tx).await?;
        tokio::select!(() = lease.shutting_down() => {}, _ = locks.shutdown(MINUTE) => {});
        Ok(())
    }

    let options = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    let db = options.connect("sqlite::memory:").await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let locks = pod();
    locks.scope(progress(&db, &locks)).await.unwrap();

    sqlx::query("SELECT * FROM done")
        .execute(&db)
        .await
        .unwrap();
    assert!(!is_done("progress").await);
}

#[tokio::test(start_paused = true)]
async fn a_job_without_a_result_logs_that_a_shutdown_has_refused_it_outside_repeat() {
    #[distributed_lock(key = "spawned", every = "1h", max_hold = "1h")]
    async fn spawned() {}
    #[distributed_lock(key = "repeated", every = "1s", max_hold = "1h")]
    async fn repeated() {}
    #[distributed_lock(key = "returned", every = "1h", max_hold = "1h")]
    async fn returned() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "no job", on_busy = skip)]
    async fn no_job() {}

    logs::capture();
    let locks = pod();
    let repeat = tokio::spawn(locks.repeat(|| async {
        sleep(5 * SECOND).await;
        repeated().await;
    }));
    sleep(SECOND).await;
    locks.shutdown(MINUTE).await;
    repeat.await.unwrap().unwrap();
    locks.scope(returned()).await.unwrap_err();
    locks.scope(no_job()).await;
    assert_eq!(logged("ERROR"), [""; 0]);
    assert_eq!(logged("job skipped"), [""; 0]);

    locks.scope(spawned()).await;
    let [line] = &logged("job skipped")[..] else {
        panic!("{}", logs::captured());
    };
    assert!(
        line.starts_with("WARN") && line.contains("::spawned"),
        "{line}"
    );
}
