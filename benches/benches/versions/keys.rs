//! The calls with several keys. This file is compiled once for each version of the library.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use lock_tests::{DEADLINE, eventually_async};
use sqlx::PgPool;

use super::runtime::{LockManager, LockManagerBuilder};
use crate::Error;
use crate::several_keys::Work;

static PAYMENTS: AtomicI64 = AtomicI64::new(0);

/// What one process has.
#[derive(Clone)]
pub(crate) struct Process {
    locks: LockManager,
    db: PgPool,
}

impl Process {
    pub(crate) async fn connect(prefix: &'static str, nodes: &[String], db: PgPool) -> Self {
        let builder = LockManager::builder().node_timeout(Duration::from_secs(5));
        let builder = nodes.iter().fold(builder, LockManagerBuilder::node);
        let locks = builder.prefix(prefix).build().expect("valid nodes");
        eventually_async(DEADLINE, "Redis answers", || locks.ready()).await;
        Self { locks, db }
    }

    /// Makes calls until the end, and returns the time of each.
    pub(crate) async fn work(self, work: Work, end: Instant) -> Result<Vec<Duration>, Error> {
        let mut times = Vec::new();
        while Instant::now() < end {
            times.push(self.time(work).await?);
        }
        Ok(times)
    }

    pub(crate) async fn time(&self, work: Work) -> Result<Duration, Error> {
        let began = Instant::now();
        self.call(work).await?;
        Ok(began.elapsed())
    }

    async fn call(&self, work: Work) -> Result<(), Error> {
        let id = PAYMENTS.fetch_add(1, Ordering::Relaxed);
        let lock = |keys: Vec<String>| self.locks.lock_all(keys).ttl(DEADLINE).wait(4 * DEADLINE);
        let keys = match work {
            Work::Keys(count) => (0..count).map(|seat| format!("seat:{seat}")).collect(),
            Work::Pairs => {
                let (from, step) = (fastrand::u8(..10), fastrand::u8(1..10));
                [from, (from + step) % 10]
                    .map(|it| format!("account:{it}"))
                    .into()
            }
            Work::Carts => {
                let items = fastrand::choose_multiple(0..2000, 100).into_iter();
                items.map(|item| format!("item:{item}")).collect()
            }
            Work::Debit {
                accounts,
                is_in_background,
            } => {
                let account = id % accounts;
                let lock = lock(vec![format!("pay:{id}"), format!("account:{account}")]);
                let lock = if is_in_background {
                    lock.release_in_background()
                } else {
                    lock
                };
                let lock = lock
                    .remember(DEADLINE)
                    .request(&account)
                    .redis_is_optional();
                let paid = lock
                    .transaction(&self.db)
                    .run(move |tx, _| Box::pin(debit(tx, account, id)));
                return Ok(paid.await?.map(drop)?);
            }
        };
        Ok(lock(keys).run(|_| async {}).await?)
    }
}

/// The three statements of the benchmark `payments`.
async fn debit(tx: &mut sqlx::PgConnection, account: i64, id: i64) -> sqlx::Result<i64> {
    let read = sqlx::query_scalar("SELECT cents FROM accounts WHERE id = $1");
    let cents: i64 = read.bind(account).fetch_one(&mut *tx).await?;
    let write = sqlx::query("UPDATE accounts SET cents = $2 WHERE id = $1");
    write
        .bind(account)
        .bind(cents - 1)
        .execute(&mut *tx)
        .await?;
    sqlx::query("INSERT INTO ledger VALUES ($1)")
        .bind(id)
        .execute(tx)
        .await?;
    Ok(cents - 1)
}
