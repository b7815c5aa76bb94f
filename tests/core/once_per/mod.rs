//! `once_per`, the README's payment: its retries and its defaults.

mod advice;
mod amounts;
mod borrows;
mod carts;
mod client_key;
mod declines;
mod each_database;
mod large;
mod lock_key;
mod no_redis;
mod ordinary;
mod outlines;
mod renamed;
mod replay;
mod results;
mod shapes;
mod stored_format;
mod without_redis;
mod writes;

use crate::transactions::*;
use futures_util::future::BoxFuture;
use lock_runtime::distributed_lock;
use lock_tests::drivers::{Driver, once_per};
use serde::Serialize;
use sha2::{Digest, Sha256};
use sqlx::{AnyPool, SqliteConnection, SqlitePool};
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys and the idempotency records in the table.
async fn records(db: &SqlitePool) -> Vec<(String, String)> {
    let all = "SELECT CAST(key AS TEXT), CAST(receipt AS TEXT) FROM lock_claims_v1 WHERE receipt IS NOT NULL ORDER BY key";
    sqlx::query_as(all).fetch_all(db).await.unwrap()
}

/// The record for a request with this CBOR encoding.
fn record(key: &str, request: &[u8], json: &str) -> (String, String) {
    let hash = Sha256::digest(request);
    (
        key.to_owned(),
        format!("1 result {} {json}", hex::encode(hash)),
    )
}

async fn any(url: &str) -> AnyPool {
    sqlx::any::install_default_drivers();
    let db = AnyPool::connect(url).await.unwrap();
    create_table(&db).await.unwrap();
    db
}

struct Sqlite;

impl Driver for Sqlite {
    type Pool = SqlitePool;

    async fn pool(_: &str, _: u32) -> SqlitePool {
        sqlite().await
    }

    fn execute(tx: &mut SqliteConnection, sql: String) -> BoxFuture<'_, Result<(), String>> {
        let done = sqlx::Executor::execute(tx, &*sql.leak());
        Box::pin(async { done.await.map(drop).map_err(|error| error.to_string()) })
    }

    fn nested(_: &mut SqliteConnection, _: String) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("these cases have no nested transaction")
    }
}

type Db = Sqlite;

async fn with_database(case: impl AsyncFnOnce(&Arc<SqlitePool>)) {
    let db = Arc::new(sqlite().await);
    once_per::create_account(&db).await;
    case(&db).await;
}

#[tokio::test]
async fn a_payment_in_sqlite_survives_retries_and_edits() {
    with_database(once_per::check_edits::<Sqlite>).await;
}

#[tokio::test]
async fn queued_calls_share_one_wait_for_a_locked_sqlite_file() {
    use lock_tests::drivers::first_calls::{CALLS, check_locked_table};
    use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};

    let directory = tempfile::tempdir().unwrap();
    let file = SqliteConnectOptions::new()
        .filename(directory.path().join("db"))
        .create_if_missing(true)
        .busy_timeout(std::time::Duration::from_millis(250));
    let pool = || {
        let options = SqlitePoolOptions::new().max_connections(CALLS);
        options.connect_lazy_with(file.clone())
    };
    let (db, migrations) = (pool(), pool());
    create_table(&db).await.unwrap();

    check_locked_table::<Sqlite>(db, &migrations, "BEGIN IMMEDIATE").await;
}

#[tokio::test]
async fn a_borrowing_payment_in_sqlite_can_be_dropped_at_each_poll() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/db?mode=rwc", directory.path().display());
    let pool = || {
        let options = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
        options.connect_lazy(&url).unwrap()
    };
    let (db, other) = (pool(), pool());
    create_table(&db).await.unwrap();
    once_per::check_drops::<Sqlite>(&db, &other).await;
}

#[tokio::test]
async fn an_ignored_parameter_can_supply_a_field_of_the_key() {
    struct Event {
        id: u8,
        delivery: u8,
    }

    #[distributed_lock(once_per = "event:{event.id}", name = "event", ignore = [event], ttl = "30s", database = db, transaction = _tx)]
    async fn handle(db: SqlitePool, event: Event) -> Result<Result<u8, ()>, Error> {
        Ok(Ok(event.delivery))
    }

    let db = sqlite().await;
    for (id, delivery, first_delivery) in [(1, 1, 1), (1, 2, 1), (2, 3, 3)] {
        let handled = alone().scope(handle(db.clone(), Event { id, delivery }));
        assert_eq!(handled.await.unwrap(), Ok(first_delivery));
    }
}

#[tokio::test]
async fn by_default_it_runs_without_redis_pauses_for_four_seconds_and_remembers_for_a_year() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = tx)]
    async fn pay(db: PgPool, id: u8) -> Result<Result<String, ()>, Error> {
        let pause = sqlx::query_scalar("SHOW idle_in_transaction_session_timeout");
        Ok(Ok(pause.fetch_one(tx).await?))
    }

    let (postgres, db) = start().await;
    let pause = LockManager::unavailable().scope(pay(db, 1)).await;
    assert_eq!(pause.unwrap().unwrap(), "4s");
    let days = "SELECT round((receipt_ends_ms / 1000 - extract(epoch FROM now())) / 86400) FROM lock_claims_v1 WHERE key = 'pay:1'";
    assert_eq!(postgres.query(days), "365");
}
