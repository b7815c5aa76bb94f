//! A debit of three statements, next to the same in plain SQL. Each answer of Redis and PostgreSQL is 0.5 ms late.
//!
//! Run it with `cargo bench --package lock-benches --bench payments --features sqlx`. To compare the database drivers
//! instead, end the command with `--features drivers -- drivers`.

#[cfg(feature = "drivers")]
#[path = "payments/drivers.rs"]
mod drivers;
#[cfg(not(feature = "drivers"))]
mod drivers {
    #[expect(clippy::unused_async, reason = "it replaces an async function")]
    pub(crate) async fn compare(_: &crate::Shop, _: &str) -> Result<(), crate::Error> {
        Err("to compare the drivers, add `--features drivers`".into())
    }
}
#[path = "payments/overload.rs"]
mod overload;

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lock_benches::distance::{delayed, delayed_postgres};
use lock_benches::figures::{count, median, number, percentile, rate, time};
use lock_benches::machine::{load, machine};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockManager, distributed_lock};
use lock_tests::{Postgres, RedisServer, patient_builder, ready};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};

const LATE: Duration = Duration::from_micros(500);
const TURN: Duration = Duration::from_secs(2);
const ROUNDS: usize = 5;

static PAYMENTS: AtomicI64 = AtomicI64::new(0);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// What one process has.
#[derive(Clone)]
struct Shop<P = PgPool> {
    locks: LockManager,
    db: P,
}

#[derive(Clone, Copy)]
enum Way {
    PlainSql,
    TwoAttributes,
    Optional,
    Background,
    OncePer,
    Unused,
    WithDecline,
    CheckedPlainSql,
    CheckedWithKey,
    CheckedWithoutKey,
}

const WAYS: [(Way, &str); 7] = [
    (Way::PlainSql, "plain SQL"),
    (Way::TwoAttributes, "two attributes"),
    (Way::Optional, "`redis = optional`"),
    (Way::Background, "and `release = background`"),
    (Way::OncePer, "`once_per`"),
    (Way::Unused, "`once_per` with `redis = unused`"),
    (Way::WithDecline, "`once_per` with a decline"),
];

/// The ways to run [`checked_debit`].
const CHECKED_WAYS: [(Way, &str); 3] = [
    (Way::CheckedPlainSql, "plain SQL without `FOR UPDATE`"),
    (Way::CheckedWithKey, "with the account key"),
    (Way::CheckedWithoutKey, "without the account key"),
];

const READ: &str = "SELECT cents FROM accounts WHERE id = $1";
const READ_AND_LOCK: &str = "SELECT cents FROM accounts WHERE id = $1 FOR UPDATE";
const WRITE: &str = "UPDATE accounts SET cents = $2 WHERE id = $1";
const BOOK: &str = "INSERT INTO ledger VALUES ($1, $2)";
const CLAIM: &str =
    "INSERT INTO requests VALUES ($1) ON CONFLICT (id) DO UPDATE SET id = $1 RETURNING answer";
const STORE: &str = "UPDATE requests SET answer = $2 WHERE id = $1";

async fn debit(
    tx: &mut PgConnection,
    read: &'static str,
    account: i64,
    id: i64,
) -> Result<i64, Error> {
    let read = sqlx::query_scalar(read).bind(account);
    let cents: i64 = read.fetch_one(&mut *tx).await?;
    let write = sqlx::query(WRITE);
    write
        .bind(account)
        .bind(cents - 1)
        .execute(&mut *tx)
        .await?;
    let book = sqlx::query(BOOK);
    book.bind(account).bind(id).execute(tx).await?;
    Ok(cents - 1)
}

/// The debit of `docs/guide/payments.md`. Its `UPDATE` checks the balance, so it is correct without a lock on the account.
async fn checked_debit(tx: &mut PgConnection, account: i64, id: i64) -> Result<i64, Error> {
    let open = sqlx::query("INSERT INTO accounts VALUES ($1) ON CONFLICT DO NOTHING");
    open.bind(account).execute(&mut *tx).await?;
    let write = sqlx::query_scalar(
        "UPDATE accounts SET cents = cents - 1 WHERE id = $1 AND cents >= 1 RETURNING cents",
    );
    let cents = write.bind(account).fetch_one(&mut *tx).await?;
    let book = sqlx::query(BOOK);
    book.bind(account).bind(id).execute(tx).await?;
    Ok(cents)
}

async fn plain_sql(shop: Shop, way: Way, account: i64, id: i64) -> Result<i64, Error> {
    let mut tx = shop.db.begin().await?;
    let claim = sqlx::query_scalar(CLAIM);
    if let Some(answer) = claim.bind(id).fetch_one(&mut *tx).await? {
        return Ok(answer);
    }
    let answer = match way {
        Way::CheckedPlainSql => checked_debit(&mut tx, account, id).await?,
        _ => debit(&mut tx, READ_AND_LOCK, account, id).await?,
    };
    let store = sqlx::query(STORE);
    store.bind(id).bind(answer).execute(&mut *tx).await?;
    tx.commit().await?;
    Ok(answer)
}

#[distributed_lock(key = "pay:{id}", ttl = "8s", wait = "1m", remember = "24h", request = &account, manager = shop.locks,
    database = shop.db, transaction = tx, name = "pay")]
#[distributed_lock(key = "account:{account}", ttl = "8s", wait = "1m", manager = shop.locks)]
async fn two_attributes(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(keys = ["pay:{id}", "account:{account}"], ttl = "8s", wait = "1m", remember = "24h", request = &account,
    manager = shop.locks, database = shop.db, transaction = tx, redis = optional, name = "pay")]
async fn optional(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(keys = ["pay:{id}", "account:{account}"], ttl = "8s", wait = "1m", remember = "24h", request = &account,
    manager = shop.locks, database = shop.db, transaction = tx, redis = optional, release = background, name = "pay")]
async fn background(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks, database = shop.db,
    transaction = tx)]
async fn once_per(shop: &Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks, database = shop.db,
    transaction = tx, redis = unused)]
async fn unused(shop: &Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks, database = shop.db,
    transaction = tx)]
async fn with_decline(shop: Shop, account: i64, id: i64) -> Result<Result<i64, ()>, Error> {
    debit(tx, READ, account, id).await.map(Ok)
}

#[distributed_lock(keys = ["pay:{id}", "account:{account}"], ttl = "8s", wait = "1m", remember = "24h", request = &account,
    manager = shop.locks, database = shop.db, transaction = tx, redis = optional, name = "pay")]
async fn with_account_key(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    checked_debit(tx, account, id).await
}

#[distributed_lock(key = "pay:{id}", ttl = "8s", wait = "1m", remember = "24h", request = &account,
    manager = shop.locks, database = shop.db, transaction = tx, redis = optional, name = "pay")]
async fn without_account_key(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    checked_debit(tx, account, id).await
}

async fn pay(shop: Shop, way: Way, account: i64, id: i64) -> Result<i64, Error> {
    match way {
        Way::PlainSql | Way::CheckedPlainSql => plain_sql(shop, way, account, id).await,
        Way::TwoAttributes => two_attributes(shop, account, id).await,
        Way::Optional => optional(shop, account, id).await,
        Way::Background => background(shop, account, id).await,
        Way::OncePer => once_per(&shop, account, id).await,
        Way::Unused => unused(&shop, account, id).await,
        Way::WithDecline => Ok(with_decline(shop, account, id).await?.unwrap_or_default()),
        Way::CheckedWithKey => with_account_key(shop, account, id).await,
        Way::CheckedWithoutKey => without_account_key(shop, account, id).await,
    }
}

/// Pays until the end, and returns the time of each call. `pay` takes the account and the payment's id.
async fn customer<F: Future<Output = Result<i64, Error>>>(
    pay: impl Fn(i64, i64) -> F,
    accounts: i64,
    end: Instant,
) -> Result<Vec<Duration>, Error> {
    let mut times = Vec::new();
    while Instant::now() < end {
        let (id, began) = (PAYMENTS.fetch_add(1, Ordering::Relaxed), Instant::now());
        pay(id % accounts, id).await?;
        times.push(began.elapsed());
    }
    Ok(times)
}

/// Runs a customer in a task for each of the `payers`. Returns the times of all calls.
async fn serve<F: Future<Output = Result<i64, Error>> + Send + 'static>(
    payers: impl Iterator<Item = impl Fn(i64, i64) -> F + Send + 'static>,
    accounts: i64,
) -> Result<Vec<Duration>, Error> {
    let end = Instant::now() + TURN;
    let customers = payers.map(|pay| tokio::spawn(customer(pay, accounts, end)));
    let times: Result<Vec<_>, _> = try_join_all(customers).await?.into_iter().collect();
    Ok(times?.concat())
}

/// Each shop has so many tasks. Returns the times of all calls.
async fn turn(
    shops: &[Shop],
    way: Way,
    tasks: usize,
    accounts: i64,
) -> Result<Vec<Duration>, Error> {
    let payers = shops
        .iter()
        .flat_map(|shop| std::iter::repeat_n(shop.clone(), tasks))
        .map(|shop| move |account, id| pay(shop.clone(), way, account, id));
    serve(payers, accounts).await
}

async fn other_queries(db: &PgPool) -> Result<Vec<Duration>, Error> {
    let (mut times, end) = (Vec::new(), Instant::now() + TURN);
    while Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let began = Instant::now();
        sqlx::query("SELECT 1").execute(db).await?;
        times.push(began.elapsed());
    }
    Ok(times)
}

/// The shops share the tasks. The ways take turns, so that a slow moment of the machine affects all of them.
async fn rates(
    shops: &[Shop],
    ways: &[(Way, &str)],
    tasks: usize,
    accounts: i64,
) -> Result<(), Error> {
    let (mut rates, mut others) = (vec![Vec::new(); ways.len()], vec![Vec::new(); ways.len()]);
    for _ in 0..ROUNDS {
        for (place, (way, _)) in ways.iter().copied().enumerate() {
            let began = Instant::now();
            let paying = async {
                let calls = turn(shops, way, tasks / shops.len(), accounts).await?;
                Ok::<_, Error>(number(calls.len()) / began.elapsed().as_secs_f64())
            };
            let (rate, other) = tokio::try_join!(paying, other_queries(&shops[0].db))?;
            rates[place].push(rate);
            others[place].extend(other);
        }
    }
    let replicas = shops.len();
    println!("\nreplicas: {replicas}, tasks: {tasks}, accounts: {accounts}");
    for (place, (_, name)) in ways.iter().copied().enumerate() {
        let ratios = rates[place]
            .iter()
            .zip(&rates[0])
            .map(|(own, plain)| own / plain);
        let (ratio, own) = (median(ratios.collect()), median(rates[place].clone()));
        let other = time(percentile(&others[place], 50));
        println!(
            "  {name}: {}, {ratio:.2} of plain SQL; another query takes {other}",
            rate(own)
        );
    }
    Ok(())
}

async fn longest_waits(shops: &[Shop]) -> Result<(), Error> {
    let mut longest = [Duration::ZERO; WAYS.len() - 1];
    for _ in 0..ROUNDS {
        for (longest, (way, _)) in longest.iter_mut().zip(&WAYS[1..]) {
            let times = turn(shops, *way, 8, 1).await?;
            *longest = times.into_iter().fold(*longest, Duration::max);
        }
    }
    println!(
        "\nthe longest call, if four managers with their own pools and 8 tasks each pay from one account"
    );
    for (own, (_, name)) in longest.iter().zip(&WAYS[1..]) {
        let ratio = count(own.div_duration_f64(longest[0]));
        println!(
            "  {name}: {}, {ratio} times that of two attributes",
            time(own.as_secs_f64())
        );
    }
    Ok(())
}

async fn compare_ways(shops: &[Shop], database: &str) -> Result<(), Error> {
    for (replicas, tasks, accounts) in [(1, 1, 1000), (1, 64, 1000), (1, 64, 1), (4, 64, 1)] {
        rates(&shops[..replicas], &WAYS, tasks, accounts).await?;
    }
    rates(&shops[..1], &CHECKED_WAYS, 64, 1).await?;
    longest_waits(shops).await?;
    overload::compare(&shops[0].locks, database).await
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let (postgres, redis) = (Postgres::start(), RedisServer::start());
    postgres.query("CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint DEFAULT 1000000000); CREATE TABLE ledger (account bigint, payment bigint)");
    postgres.query("CREATE TABLE requests (id bigint PRIMARY KEY, answer bigint); INSERT INTO accounts SELECT generate_series(0, 999)");
    let (database, node) = (
        delayed_postgres(postgres.socket(), LATE),
        delayed(redis.address(), LATE),
    );
    let mut shops = Vec::new();
    for _ in 0..4 {
        let locks = patient_builder().node(&*node).build()?;
        let db = PgPoolOptions::new()
            .max_connections(10)
            .connect(&database)
            .await?;
        ready(&locks).await;
        create_table(&db).await?;
        shops.push(Shop { locks, db });
    }
    println!(
        "{}, load {}; one Redis server, pools of ten, no fsync",
        machine(),
        load()
    );

    if std::env::args().any(|argument| argument == "drivers") {
        drivers::compare(&shops[0], &database).await?;
    } else {
        compare_ways(&shops, &database).await?;
    }

    let is_balanced =
        "SELECT (SELECT sum(1000000000 - cents) FROM accounts) = (SELECT count(*) FROM ledger)";
    assert_eq!(postgres.query(is_balanced), "t", "an update was lost");
    Ok(())
}
