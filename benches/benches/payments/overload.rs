//! Payments arrive three times as fast as the pool can serve them. Both forms have the timeouts that the manual prints.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_benches::figures::{number, rate};
use lock_runtime::{LockManager, distributed_lock};
use sqlx::postgres::PgPoolOptions;
use tokio::time::{Instant, sleep_until};

use crate::{Error, PAYMENTS, Shop};

/// Ten connections serve about 90 of these a second.
const WORK: &str = "SELECT pg_sleep(0.1)";
const CALLS_PER_SECOND: u32 = 270;
const SECONDS: u32 = 30;

#[distributed_lock(key = "account:{id}", idempotency_key = "pay:{id}", remember = "365d", request = &id, ttl = "8s", wait = "5s",
    max_hold = "30s", database = shop.db, transaction = tx, redis = optional, manager = shop.locks, name = "pay")]
async fn long_form(shop: Shop, id: i64) -> Result<(), Error> {
    sqlx::query(WORK).execute(tx).await?;
    Ok(())
}

#[distributed_lock(key = "account:{id}", once_per = "pay:{id}", name = "pay", redis = optional, database = shop.db, transaction = tx, manager = shop.locks)]
async fn once_per(shop: Shop, id: i64) -> Result<(), Error> {
    sqlx::query(WORK).execute(tx).await?;
    Ok(())
}

/// Returns the commits per second in the second half of the time, when the queue has reached its full length.
async fn commit_rate<F>(shop: &Shop, pay: fn(Shop, i64) -> F) -> Result<f64, Error>
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let (began, time) = (Instant::now(), Duration::from_secs(SECONDS.into()));
    let calls = (0..SECONDS * CALLS_PER_SECOND).map(|call| {
        let payment = pay(shop.clone(), PAYMENTS.fetch_add(1, Ordering::Relaxed));
        tokio::spawn(async move {
            sleep_until(began + Duration::from_secs(call.into()) / CALLS_PER_SECOND).await;
            payment.await.is_ok() && (time / 2..time).contains(&began.elapsed())
        })
    });
    let commits = try_join_all(calls).await?.into_iter().filter(|it| *it);
    Ok(number(commits.count()) / (time / 2).as_secs_f64())
}

pub(crate) async fn compare(locks: &LockManager, database: &str) -> Result<(), Error> {
    println!("\ncommits with an overloaded pool");
    for timeout in [3, 30].map(Duration::from_secs) {
        let pool = PgPoolOptions::new().max_connections(10);
        let db = pool.acquire_timeout(timeout).connect(database).await?;
        let locks = locks.clone();
        let shop = Shop { locks, db };

        let long = commit_rate(&shop, long_form).await?;
        let short = commit_rate(&shop, once_per).await?;
        println!(
            "  with a pool timeout of {timeout:?}: the long form {}, `once_per` {}, a ratio of {:.2}",
            rate(long),
            rate(short),
            short / long
        );
    }
    Ok(())
}
