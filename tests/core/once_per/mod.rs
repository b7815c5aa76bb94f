//! `once_per`, the README's payment: its stored format, its defaults, and its declines.

mod advice;
mod amounts;
mod borrows;
mod carts;
mod client_key;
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
async fn a_decline_in_sqlite_is_rolled_back_and_stored() {
    with_database(once_per::check_declines::<Sqlite>).await;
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

/// Deployed services compare these with their stored results, so no release may change them.
#[tokio::test]
async fn the_key_the_hash_and_the_json_are_fixed() {
    #[derive(Serialize)]
    struct Order {
        note: Option<u8>,
        items: Vec<Option<u8>>,
        id: i128,
    }

    #[distributed_lock(once_per = "pay:{{{id}}}:{order.id}", database = db, transaction = _tx)]
    async fn pay(
        id: String,
        db: SqlitePool,
        coupon: Option<u8>,
        order: Order,
        tip: Option<u8>,
    ) -> Result<Result<u8, String>, Error> {
        Ok(coupon.ok_or("no coupon".to_owned()))
    }
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn event(db: SqlitePool, id: u128) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    for (id, coupon) in [("é\"", Some(9)), ("b", None)] {
        let order = Order {
            note: None,
            items: vec![None],
            id: -2,
        };
        let paid = alone().scope(pay(id.to_owned(), db.clone(), coupon, order, None));
        assert_eq!(paid.await.unwrap().ok(), coupon);
    }
    alone().scope(event(db.clone(), 1 << 64)).await.unwrap();

    let order = b"\xa2\x62id\x21\x65items\x81\xf6".as_slice();
    let expected = [
        record(
            "event:18446744073709551616",
            b"\x81\xc2\x49\x01\0\0\0\0\0\0\0\0",
            r#"{"Ok":null}"#,
        ),
        record(
            "pay:{b}:-2",
            &[b"\x83\x61b\xf6", order].concat(),
            r#"{"Err":"no coupon"}"#,
        ),
        record(
            "pay:{é\"}:-2",
            &[b"\x83\x63\xc3\xa9\"\x09", order].concat(),
            r#"{"Ok":9}"#,
        ),
    ];
    assert_eq!(records(&db).await, expected);
}

#[tokio::test]
async fn the_hash_of_a_float_an_enum_and_a_uuid_is_fixed() {
    #[derive(Serialize)]
    enum Method {
        Cash,
        Card(u8),
        Split { cash: u8 },
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = _tx)]
    async fn pay(
        db: SqlitePool,
        id: uuid::Uuid,
        rates: (f32, f64, f64),
        methods: [Method; 3],
    ) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    let id = uuid::Uuid::from_bytes(*b"0123456789abcdef");
    let methods = [Method::Cash, Method::Card(1), Method::Split { cash: 2 }];
    let paid = pay(db.clone(), id, (0.1, 0.1, 1.5), methods);
    alone().scope(paid).await.unwrap();

    let request = [
        b"\x83".as_slice(),
        b"\x500123456789abcdef",
        b"\x83\xfa\x3d\xcc\xcc\xcd\xfb\x3f\xb9\x99\x99\x99\x99\x99\x9a\xf9\x3e\x00",
        b"\x83\x64Cash\xa1\x64Card\x01\xa1\x65Split\xa1\x64cash\x02",
    ];
    let key = "pay:30313233-3435-3637-3839-616263646566";
    let expected = record(key, &request.concat(), r#"{"Ok":null}"#);
    assert_eq!(records(&db).await, [expected]);
}

#[tokio::test]
async fn only_the_none_fields_of_structs_are_left_out() {
    #[derive(Serialize)]
    struct Newtype(Option<Box<Action>>);
    #[derive(Serialize)]
    enum Action {
        Capture(Option<u8>),
        Refund(Option<u8>),
        Old {
            cents: u8,
        },
        #[serde(rename = "Old")]
        New {
            note: Option<u8>,
            cents: u8,
        },
        Pair(u8, Newtype),
        Patch(BTreeMap<u8, Vec<Action>>),
        Json(serde_json::Value),
    }
    use Action::*;

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = _tx)]
    async fn pay(db: SqlitePool, id: u8, action: Action) -> Result<(), Error> {
        Ok(())
    }

    let nested = |action| {
        let pair = Pair(1, Newtype(Some(Box::new(action))));
        Patch([(1, vec![pair])].into())
    };
    let json = |text: &str| Json(text.parse().unwrap());
    let (cents, db) = (5, sqlite().await);
    let new = |note| nested(New { note, cents });
    for (id, first, retry, is_same) in [
        (1, nested(Old { cents }), new(None), true),
        (2, nested(Old { cents }), new(Some(0)), false),
        (3, Capture(None), Refund(None), false),
        (4, json(r#"{"a":null}"#), json(r#"{"b":null}"#), false),
    ] {
        alone().scope(pay(db.clone(), id, first)).await.unwrap();
        match alone().scope(pay(db.clone(), id, retry)).await {
            Ok(()) => assert!(is_same, "{id}"),
            Err(Error::Lock(LockError::Conflict { .. })) => assert!(!is_same, "{id}"),
            Err(error) => panic!("{error:?}"),
        }
    }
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
async fn a_function_can_gain_a_decline_which_its_earlier_version_does_not_take_for_a_success() {
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn old(db: SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn new(db: SqlitePool, id: u8) -> Result<Result<(), ()>, Error> {
        Ok(Err(()))
    }

    let db = sqlite().await;
    alone().scope(old(db.clone(), 1)).await.unwrap();
    assert_eq!(alone().scope(new(db.clone(), 1)).await.unwrap(), Ok(()));

    assert_eq!(alone().scope(new(db.clone(), 2)).await.unwrap(), Err(()));
    let error = lock_error(alone().scope(old(db, 2)).await);
    assert_matches!(error, LockError::Unreadable { .. });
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

/// Sends the statements one by one, ignores their errors, and declines.
#[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [sql], ttl = "30s", database = db, transaction = tx)]
async fn decline(db: AnyPool, id: u8, sql: &'static str) -> Result<Result<(), ()>, Error> {
    for statement in sql.split("; ") {
        drop(sqlx::Executor::execute(&mut *tx, statement).await);
    }
    Ok(Err(()))
}

async fn any(url: &str) -> AnyPool {
    sqlx::any::install_default_drivers();
    let db = AnyPool::connect(url).await.unwrap();
    create_table(&db).await.unwrap();
    db
}

#[tokio::test]
async fn a_decline_after_a_failed_statement_is_not_stored() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;

    let error = lock_error(alone().scope(decline(db, 1, "SELECT 1 / 0")).await);

    assert_matches!(error, LockError::TransactionRefused { .. });
    let stored = "SELECT count(receipt) FROM lock_claims_v1";
    assert_eq!(postgres.query(stored), "0");
}

#[tokio::test]
async fn a_decline_after_an_early_commit_leaves_the_key_in_doubt() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;
    let call = |id, sql| alone().scope(decline(db.clone(), id, sql));

    let error = lock_error(call(1, "INSERT INTO ledger DEFAULT VALUES; COMMIT").await);
    assert!(error.to_string().contains("ended early"), "{error}");
    let retry = lock_error(call(1, "SELECT 1").await);
    assert_matches!(retry, LockError::InDoubt { .. });

    let error = lock_error(call(2, "COMMIT; BEGIN").await);
    assert!(error.to_string().contains("ended early"), "{error}");
}

#[tokio::test]
async fn a_decline_after_an_early_end_in_sqlite_is_not_stored() {
    let directory = tempfile::tempdir().unwrap();
    let db = any(&format!(
        "sqlite://{}/db?mode=rwc",
        directory.path().display()
    ))
    .await;

    let rolls_back = "INSERT OR ROLLBACK INTO lock_claims_v1 SELECT * FROM lock_claims_v1";
    for (id, sql) in [(1, rolls_back), (2, "COMMIT")] {
        let error = lock_error(alone().scope(decline(db.clone(), id, sql)).await);
        assert!(error.to_string().contains("ended early"), "{error}");
    }
    let stored =
        "SELECT CAST(substr(receipt, 1, 6) AS TEXT) FROM lock_claims_v1 WHERE receipt IS NOT NULL";
    let stored: Vec<String> = sqlx::query_scalar(stored).fetch_all(&db).await.unwrap();
    assert_eq!(stored, ["1 mark"], "only the commit leaves a marker");
}
