//! `scripts/downstream oldest-crates` runs this program twice on one database: with the newest crates as `record`, and
//! then with the oldest ones as `replay`.

use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager, distributed_lock, install};
use serde::{Deserialize, Serialize};
use sqlx::SqlitePool;
use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

#[distributed_lock(key = "order:{id}", ttl = "30s")]
async fn update_twice(id: u8) -> Result<Result<(), LockError>, LockError> {
    let other = LockManager::from_env().expect("the first one was valid");
    let attempt = tokio::spawn(other.lock(format!("order:{id}")).acquire());
    Ok(attempt.await.expect("it does not panic").map(drop))
}

/// Is due at any time, for the most recent leap day.
#[distributed_lock(
    key = "cron:{mode}",
    cron = "0 3 29 2 *",
    zone = "Europe/Berlin",
    catch_up = "3000d",
    max_hold = "1m",
    on_busy = error,
)]
async fn report(mode: &str) -> Result<(), LockError> {
    Ok(())
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    row: i64,
    price: f64,
    taxes: BTreeMap<bool, f32>,
}

#[distributed_lock(key = "account", once_per = "pay:{id}", ttl = "30s", database = db, transaction = tx)]
async fn pay(
    db: &SqlitePool,
    id: &str,
    price: f64,
    taxes: BTreeMap<bool, f32>,
) -> Result<Receipt, Box<dyn std::error::Error + Send + Sync>> {
    let insert = sqlx::query("INSERT INTO ledger DEFAULT VALUES");
    let row = insert.execute(tx).await?.last_insert_rowid();
    Ok(Receipt { row, price, taxes })
}

/// Without `float_roundtrip`, `serde_json` reads this number back with another last digit.
const PRICE: f64 = 19.08 * 1.19;

async fn assert_pays(db: &SqlitePool, id: &str, row: i64) {
    // CBOR has three sizes of floats, and the request's hash depends on which one is chosen.
    let taxes = BTreeMap::from([(false, 0.5), (true, 0.19)]);
    let expected = Receipt {
        row,
        price: PRICE,
        taxes: taxes.clone(),
    };
    for _retry in 0..2 {
        assert_eq!(pay(db, id, PRICE, taxes.clone()).await.unwrap(), expected);
    }

    let error = pay(db, id, 1.0, taxes).await.unwrap_err();
    assert_matches!(error.downcast_ref(), Some(LockError::Conflict { .. }));
}

#[tokio::main]
async fn main() {
    let mode = std::env::args().nth(1).unwrap();
    let locks = LockManager::from_env().unwrap();
    install(locks.clone()).unwrap();
    let url = std::env::var("DATABASE_URL").unwrap();
    let db = SqlitePool::connect(&url).await.unwrap();
    create_table(&db).await.unwrap();
    let ledger = sqlx::query("CREATE TABLE IF NOT EXISTS ledger (id INTEGER PRIMARY KEY)");
    ledger.execute(&db).await.unwrap();

    assert_matches!(update_twice(1).await, Ok(Err(LockError::Busy { .. })));

    report(&mode).await.unwrap();
    for done in [&mode, "record"] {
        assert_matches!(report(done).await, Err(LockError::AlreadyDone { .. }));
    }

    if mode == "replay" {
        // This is the second row, so the first payment is from the other program.
        assert_pays(&db, "oldest", 2).await;
    }
    assert_pays(&db, "newest", 1).await;

    locks.shutdown(Duration::from_secs(20)).await;
    println!("{mode}: a lock, a job and a payment work");
}
