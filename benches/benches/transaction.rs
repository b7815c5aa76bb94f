//! The cost of `transaction`, on a local PostgreSQL without and with `fsync`.
//!
//! Run it with `cargo bench --package lock-benches --bench transaction --features sqlx`.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use lock_benches::figures::{count, percentile, time};
use lock_benches::machine::{load, machine};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockManager, distributed_lock};
use lock_tests::{Fleet, Postgres};
use sqlx::{PgConnection, PgPool};

const CALLS: i64 = 3000;
const TURN: i64 = 50;

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn book(tx: &mut PgConnection, id: i64) -> Result<i64, Error> {
    let insert = sqlx::query_scalar("INSERT INTO ledger VALUES ($1) RETURNING payment");
    Ok(insert.bind(id).fetch_one(tx).await?)
}

/// Spreads the keys over the whole index, as UUIDs do.
fn scattered(id: i64) -> String {
    format!("{:016x}{id:016x}", id.reverse_bits())
}

#[distributed_lock(key = "pay:{key}", ttl = "30s", wait = "10s", remember = "24h", manager = locks, database = db, transaction = tx)]
async fn pay(locks: LockManager, db: PgPool, key: String, id: i64) -> Result<i64, Error> {
    book(tx, id).await
}

/// A client that hangs up must not stop this body either.
#[distributed_lock(key = "hand:{key}", ttl = "30s", wait = "10s", on_cancel = finish, manager = locks)]
async fn by_hand(locks: LockManager, db: PgPool, key: String, id: i64) -> Result<i64, Error> {
    let mut tx = db.begin().await?;
    let stored = sqlx::query_scalar("SELECT answer FROM receipts WHERE key = $1");
    if let Some(answer) = stored.bind(&key).fetch_optional(&mut *tx).await? {
        return Ok(answer);
    }
    let answer = book(&mut tx, id).await?;
    let store = sqlx::query("INSERT INTO receipts VALUES ($1, $2)");
    store.bind(&key).bind(answer).execute(&mut *tx).await?;
    tx.commit().await?;
    Ok(answer)
}

#[distributed_lock(key = "own:{id}", ttl = "30s", wait = "10s", manager = locks, database = db, transaction = tx, isolation = serializable)]
async fn serializable(locks: &LockManager, db: &PgPool, id: i64) -> Result<i64, Error> {
    book(tx, id).await
}

async fn database() -> Result<(Postgres, PgPool), Error> {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger (payment bigint); CREATE TABLE receipts (key text PRIMARY KEY, answer bigint)");
    let db = PgPool::connect(&postgres.url()).await?;
    create_table(&db).await?;
    Ok((postgres, db))
}

async fn timed(call: impl Future<Output = Result<i64, Error>>) -> Result<Duration, Error> {
    let start = Instant::now();
    call.await?;
    Ok(start.elapsed())
}

async fn measure() -> Result<(), Error> {
    let ((empty, db), (full, full_db)) = (database().await?, database().await?);
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    println!("{}, load {}; one Redis server", machine(), load());

    let calls = stream::iter(0..CALLS).map(|id| serializable(&locks, &db, id));
    let calls: Vec<_> = calls.buffer_unordered(8).collect().await;
    let failed = calls.iter().filter(|call| call.is_err()).count();
    println!("serializable, eight tasks with different keys: {failed} of {CALLS} calls failed");

    full.query(
        "INSERT INTO lock_claims_v1 SELECT ('pay:' || md5(n::text))::bytea, 'ended', repeat('x', 100)::bytea, 9e12, 9e12 \
         FROM generate_series(1, 1000000) n; ANALYZE",
    );
    full.query("CHECKPOINT");
    for (fsync, first) in [("off", 0), ("on", 3 * CALLS / TURN)] {
        for postgres in [&empty, &full] {
            postgres.query(&format!("ALTER SYSTEM SET fsync = {fsync}"));
            postgres.query("SELECT pg_reload_conf()");
        }
        println!("\nfsync = {fsync}");
        compare(&locks, &db, &full_db, first).await?;
    }
    Ok(())
}

/// The three kinds of calls take turns, so that a slow moment of the machine affects all of them.
async fn compare(
    locks: &LockManager,
    db: &PgPool,
    full_db: &PgPool,
    first: i64,
) -> Result<(), Error> {
    let mut times = [const { Vec::new() }; 3];
    for turn in first..first + 3 * CALLS / TURN {
        let kind = usize::try_from(turn % 3)?;
        for id in turn * TURN..(turn + 1) * TURN {
            let (locks, key) = (locks.clone(), scattered(id));
            times[kind].push(match kind {
                0 => timed(by_hand(locks, db.clone(), key, id)).await?,
                1 => timed(pay(locks, db.clone(), key, id)).await?,
                _ => timed(pay(locks, full_db.clone(), key, id)).await?,
            });
        }
    }
    let [hand, ours, million] = times.map(|times| percentile(&times, 50));
    println!("median call with a receipt by hand: {}", time(hand));
    println!("with transaction: {} times that", count(ours / hand));
    println!(
        "with a million receipts: {} times as long as with none",
        count(million / ours)
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    // In a task, as the handler of a request is.
    tokio::spawn(measure()).await?
}
