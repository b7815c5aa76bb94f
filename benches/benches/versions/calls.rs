//! The calls that are measured. This file is compiled once for each version of the library.
//!
//! With `same-version`, both copies of a job or a payment share their key, which needs a `name`.

use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use axum::extract::{Path, State};
use lock_tests::allocator::live_bytes;
use lock_tests::{DEADLINE, eventually_async};
use sqlx::PgPool;

use super::runtime::{self, LockManager, distributed_lock};
use crate::{Call, Error};

#[distributed_lock(key = "plain:{name}", ttl = "30s", wait = "10s", manager = locks, crate = runtime)]
async fn plain(locks: &LockManager, name: &str) -> Result<(), Error> {
    Ok(())
}

#[distributed_lock(key = "handler:{name}", ttl = "30s", wait = "10s", manager = locks, crate = runtime)]
async fn handler(State(locks): State<LockManager>, Path(name): Path<String>) -> Result<(), Error> {
    Ok(())
}

#[distributed_lock(key = "job:{name}", name = "job", ttl = "30s", wait = "10s", max_hold = "30d", tick = tick, on_busy = error, manager = locks, crate = runtime)]
async fn job(locks: &LockManager, name: &str, tick: u32) -> Result<(), Error> {
    Ok(())
}

#[distributed_lock(key = "outer:{name}", name = "outer", ttl = "30s", wait = "10s", max_hold = "30d", tick = tick, on_busy = error, manager = locks, crate = runtime)]
async fn time_inner_job(locks: &LockManager, name: &str, tick: u32) -> Result<Duration, Error> {
    // The outer job's writes in the background are over after this call.
    plain(locks, name).await?;
    let start = Instant::now();
    job(locks, name, tick).await?;
    Ok(start.elapsed())
}

#[distributed_lock(key = "pay:{key}", name = "pay", ttl = "30s", wait = "10s", remember = "24h", request = (), manager = locks, database = db, transaction = tx,
    crate = runtime)]
async fn pay(locks: LockManager, db: PgPool, key: String, id: u32) -> Result<i64, Error> {
    let insert = sqlx::query_scalar("INSERT INTO ledger VALUES ($1) RETURNING payment");
    Ok(insert.bind(i64::from(id)).fetch_one(tx).await?)
}

#[distributed_lock(key = "account:{account}", once_per = "debit:{account}:{key}", name = "debit", ignore = [locks, id], manager = locks,
    database = db, transaction = tx, crate = runtime)]
async fn debit(
    locks: LockManager,
    db: PgPool,
    account: &'static str,
    key: String,
    id: u32,
) -> Result<i64, Error> {
    let insert = sqlx::query_scalar("INSERT INTO ledger VALUES ($1) RETURNING payment");
    Ok(insert.bind(i64::from(id)).fetch_one(tx).await?)
}

#[distributed_lock(key = "result:{name}", name = "result", ttl = "30s", wait = "10s", remember = "24h", request = (), on_cancel = stop, manager = locks, crate = runtime)]
async fn remembered(locks: &LockManager, name: &str) -> Result<u32, Error> {
    Ok(0)
}

#[distributed_lock(key = "book:{name}", ttl = "30s", wait = "10s", manager = locks, database = db, transaction = _tx, crate = runtime)]
async fn book(locks: &LockManager, db: &PgPool, name: &str) -> Result<(), Error> {
    Ok(())
}

pub(crate) struct Version {
    /// It is a part of each key, so the versions do not wait for each other.
    name: &'static str,
    locks: LockManager,
    db: PgPool,
    calls: u32,
    /// The result that each replay must return. A body that ran again would return its own `id`.
    replayed: Option<i64>,
}

impl Version {
    pub(crate) async fn connect(
        name: &'static str,
        redis: &str,
        postgres: &str,
    ) -> Result<Self, Error> {
        let builder = LockManager::builder()
            .prefix("")
            .node_timeout(Duration::from_secs(5));
        let locks = builder.node(redis).build()?;
        eventually_async(DEADLINE, "Redis answers", || locks.ready()).await;
        let db = PgPool::connect(postgres).await?;
        runtime::transaction::create_table(&db).await?;
        Ok(Self {
            name,
            locks,
            db,
            calls: 0,
            replayed: None,
        })
    }

    /// The bytes of the future of a call, and all bytes of a call that waits in the queue.
    pub(crate) fn bytes(&self) -> [(&'static str, [usize; 2]); 5] {
        let (locks, name, db) = (&self.locks, self.name, &self.db);
        [
            ("plain", bytes(|| plain(locks, name))),
            ("job", bytes(|| job(locks, name, u32::MAX))),
            ("`remember`, in place", bytes(|| remembered(locks, name))),
            ("transaction, in place", bytes(|| book(locks, db, name))),
            (
                "both, in a task",
                bytes(|| pay(locks.clone(), db.clone(), name.into(), 0)),
            ),
        ]
    }

    pub(crate) async fn time(&mut self, call: Call) -> Result<Duration, Error> {
        self.calls += 1;
        let (locks, db, id) = (self.locks.clone(), self.db.clone(), self.calls);
        // The reversed bits spread the keys over the whole index, as UUIDs do.
        let key = format!("{:08x}{}", id.reverse_bits(), self.name);
        let start = Instant::now();
        match call {
            Call::Plain => plain(&locks, self.name).await?,
            Call::Handler => handler(State(locks), Path(self.name.into())).await?,
            Call::Job => job(&locks, self.name, id).await?,
            Call::InnerJob => return time_inner_job(&locks, self.name, id).await,
            Call::Transaction => assert_eq!(pay(locks, db, key, id).await?, i64::from(id)),
            Call::Payment => assert_eq!(debit(locks, db, self.name, key, id).await?, i64::from(id)),
            Call::Replay => {
                let result = debit(locks, db, self.name, "retried".into(), id).await?;
                assert_eq!(result, *self.replayed.get_or_insert(result));
            }
        }
        Ok(start.elapsed())
    }
}

/// The first call asks Redis, and the others queue behind it.
fn bytes<F: Future>(call: impl Fn() -> F) -> [usize; 2] {
    const CALLS: usize = 10_000;
    let waiting = |_| {
        let mut call = Box::pin(call());
        let poll = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll.is_pending());
        call
    };
    let (_first, before) = (waiting(0), live_bytes());
    let _others: Vec<_> = (0..CALLS).map(waiting).collect();
    [size_of::<F>(), live_bytes().saturating_sub(before) / CALLS]
}
