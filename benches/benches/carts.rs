//! Purchases of carts with a lock for each item, next to other ways to lock them and to plain SQL. Each answer of Redis and
//! PostgreSQL is 0.5 ms late.
//!
//! Run it with `cargo bench --package lock-benches --bench carts --features sqlx`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lock_benches::distance::{delayed, delayed_postgres};
use lock_benches::figures::{median, number, rate, time};
use lock_benches::machine::{load, machine};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{Postgres, RedisServer, patient_builder, ready};
use rustix::time::{ClockId, clock_gettime};
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool, query, query_scalar};

const LATE: Duration = Duration::from_micros(500);
const TURN: Duration = Duration::from_secs(2);
const ROUNDS: usize = 3;
const REPLICAS: usize = 2;
const TASKS_PER_REPLICA: usize = 8;

static PURCHASES: AtomicI64 = AtomicI64::new(0);
static SEATS: AtomicUsize = AtomicUsize::new(0);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// What one process has.
#[derive(Clone)]
struct Shop {
    locks: LockManager,
    db: PgPool,
}

#[derive(Clone, Copy)]
enum Way {
    PlainSql,
    EachSeat,
    WithoutRedis,
    WholeShow,
    /// What the guide advises for shared stock.
    WithoutKeys,
}

const WAYS: [(Way, &str); 5] = [
    (Way::PlainSql, "plain SQL with a sorted `FOR UPDATE`"),
    (Way::EachSeat, "a key for each item"),
    (Way::WithoutRedis, "the same with `redis = unused`"),
    (Way::WholeShow, "one key for all items"),
    (Way::WithoutKeys, "no keys, and an `UPDATE` for each item"),
];

#[derive(Clone, Copy)]
struct Carts {
    name: &'static str,
    size: usize,
    /// How many items there are to choose from.
    choice: i64,
    has_hot_item: bool,
}

const fn carts(name: &'static str, size: usize, choice: i64, has_hot_item: bool) -> Carts {
    Carts {
        name,
        size,
        choice,
        has_hot_item,
    }
}

const CARTS: [Carts; 4] = [
    carts("4 of 1,000 items", 4, 1000, false),
    carts("4 of 1,000 items, with one in every cart", 4, 1000, true),
    carts("20 of 8,000 items", 20, 8000, false),
    carts("100 of 8,000 items", 100, 8000, false),
];

impl Carts {
    fn draw(self) -> BTreeSet<i64> {
        // On average, the hot item is in the middle of a sorted cart.
        let mut seats = BTreeSet::from_iter(self.has_hot_item.then_some(self.choice / 2));
        while seats.len() < self.size {
            seats.insert(fastrand::i64(0..self.choice));
        }
        seats
    }
}

const READ: &str = "SELECT sales FROM seats WHERE id = ANY($1) ORDER BY id";
const READ_AND_LOCK: &str = "SELECT sales FROM seats WHERE id = ANY($1) ORDER BY id FOR UPDATE";

/// Counts each seat's sales instead of selling out. It writes what it has read, so an overlap would lose a sale.
async fn sell(
    tx: &mut PgConnection,
    read: &'static str,
    seats: &BTreeSet<i64>,
) -> Result<(), Error> {
    let seats: Vec<i64> = seats.iter().copied().collect();
    let sales: Vec<i64> = query_scalar(read).bind(&seats).fetch_all(&mut *tx).await?;
    query("UPDATE seats SET sales = read.sales + 1 FROM unnest($1, $2) AS read (id, sales) WHERE seats.id = read.id")
        .bind(&seats)
        .bind(&sales)
        .execute(tx)
        .await?;
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }], once_per = "cart:{id}", wait = "1m", manager = shop.locks,
    database = shop.db, transaction = tx)]
async fn each_seat(shop: &Shop, id: i64, seats: BTreeSet<i64>) -> Result<(), Error> {
    sell(tx, READ, &seats).await
}

#[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }], once_per = "rows:{id}", wait = "1m", redis = unused,
    manager = shop.locks, database = shop.db, transaction = tx)]
async fn without_redis(shop: &Shop, id: i64, seats: BTreeSet<i64>) -> Result<(), Error> {
    sell(tx, READ, &seats).await
}

#[distributed_lock(once_per = "stock:{id}", wait = "1m", ttl = "1m", max_hold = "1m", manager = shop.locks, database = shop.db,
    transaction = tx)]
async fn without_keys(shop: &Shop, id: i64, seats: BTreeSet<i64>) -> Result<(), Error> {
    for seat in seats {
        let update = query("UPDATE seats SET sales = sales + 1 WHERE id = $1 AND sales >= 0");
        update.bind(seat).execute(&mut *tx).await?;
    }
    Ok(())
}

#[distributed_lock(key = "show", once_per = "whole:{id}", wait = "1m", manager = shop.locks, database = shop.db, transaction = tx)]
async fn whole_show(shop: &Shop, id: i64, seats: BTreeSet<i64>) -> Result<(), Error> {
    sell(tx, READ, &seats).await
}

async fn plain_sql(shop: &Shop, id: i64, seats: BTreeSet<i64>) -> Result<(), Error> {
    let mut tx = shop.db.begin().await?;
    let claim = query("INSERT INTO requests VALUES ($1) ON CONFLICT DO NOTHING").bind(id);
    if claim.execute(&mut *tx).await?.rows_affected() == 1 {
        sell(&mut tx, READ_AND_LOCK, &seats).await?;
    }
    Ok(tx.commit().await?)
}

async fn customer(shop: Shop, carts: Carts, way: Way, end: Instant) -> Result<(), Error> {
    while Instant::now() < end {
        let (id, seats) = (PURCHASES.fetch_add(1, Ordering::Relaxed), carts.draw());
        SEATS.fetch_add(seats.len(), Ordering::Relaxed);
        match way {
            Way::EachSeat => each_seat(&shop, id, seats).await?,
            Way::WithoutRedis => without_redis(&shop, id, seats).await?,
            Way::WithoutKeys => without_keys(&shop, id, seats).await?,
            Way::WholeShow => whole_show(&shop, id, seats).await?,
            Way::PlainSql => plain_sql(&shop, id, seats).await?,
        }
    }
    Ok(())
}

/// Returns the purchases per second.
async fn turn(shops: &[Shop], carts: Carts, way: Way) -> Result<f64, Error> {
    let (began, before) = (Instant::now(), PURCHASES.load(Ordering::Relaxed));
    let customers = shops.iter().cycle().take(REPLICAS * TASKS_PER_REPLICA);
    let customers =
        customers.map(|shop| tokio::spawn(customer(shop.clone(), carts, way, began + TURN)));
    for ended in try_join_all(customers).await? {
        ended?;
    }
    Ok(number(PURCHASES.load(Ordering::Relaxed) - before) / began.elapsed().as_secs_f64())
}

/// The ways take turns, so that a slow moment of the machine affects all of them.
async fn compare_rates(shops: &[Shop], carts: Carts) -> Result<(), Error> {
    let mut rounds = [[0.0; WAYS.len()]; ROUNDS];
    for rates in &mut rounds {
        for (rate, (way, _)) in rates.iter_mut().zip(WAYS) {
            *rate = turn(shops, carts, way).await?;
        }
    }
    println!("{}", carts.name);
    for (place, (_, name)) in WAYS.into_iter().enumerate() {
        let own = rate(median(rounds.iter().map(|rates| rates[place]).collect()));
        let ratio = median(rounds.iter().map(|rates| rates[place] / rates[0]).collect());
        println!("  {name}: {own}, or {ratio:.2} of plain SQL");
    }
    Ok(())
}

#[distributed_lock(keys = [for seat in seats { "seat:{seat}" }], manager = locks)]
async fn only_lock(locks: &LockManager, seats: Range<u32>) -> Result<(), LockError> {
    Ok(())
}

/// Compares this process's CPU time for a call with 100 and with 1,000 keys.
async fn compare_sizes(locks: &LockManager) -> Result<(), Error> {
    const CALLS: u32 = 50;
    let cpu = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let mut rounds = [[0.0; 2]; ROUNDS];
    for times in &mut rounds {
        for (time, size) in times.iter_mut().zip([100, 1000]) {
            let before = cpu()?;
            for _ in 0..CALLS {
                only_lock(locks, 0..size).await?;
            }
            *time = (cpu()?.saturating_sub(before) / CALLS).as_secs_f64();
        }
    }
    let large = time(median(rounds.iter().map(|[_, large]| *large).collect()));
    let ratio = median(rounds.iter().map(|[small, large]| large / small).collect());
    println!("1,000 keys take {large} of CPU time, which is {ratio:.1} times that of 100");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let (postgres, redis) = (Postgres::start(), RedisServer::start());
    postgres.query("CREATE TABLE seats (id bigint PRIMARY KEY, sales bigint DEFAULT 0); INSERT INTO seats SELECT generate_series(0, 7999)");
    postgres.query("CREATE TABLE requests (id bigint PRIMARY KEY)");
    let database = delayed_postgres(postgres.socket(), LATE);
    let node = delayed(redis.address(), LATE);
    let mut shops = Vec::new();
    for _ in 0..REPLICAS {
        let locks = patient_builder().node(&*node).build()?;
        let pool = PgPoolOptions::new().max_connections(10);
        let db = pool.connect(&database).await?;
        ready(&locks).await;
        create_table(&db).await?;
        shops.push(Shop { locks, db });
    }

    println!("{}, load {}; one Redis server, no fsync", machine(), load());
    for carts in CARTS {
        compare_rates(&shops, carts).await?;
    }
    let sales = SEATS.load(Ordering::Relaxed).to_string();
    let counted = postgres.query("SELECT sum(sales) FROM seats");
    assert_eq!(counted, sales, "a sale was lost");

    // The proxy that delays the answers runs in this process, so its CPU time would count.
    let direct = patient_builder().node(redis.url()).build()?;
    ready(&direct).await;
    compare_sizes(&direct).await
}
