//! A ledger in a real database. Both test programs include this file.

pub(crate) use lock_runtime::transaction::create_table;
pub(crate) use lock_runtime::{LockError, LockManager};
pub(crate) use lock_tests::Postgres;
pub(crate) use sqlx::PgPool;
pub(crate) use sqlx::postgres::PgPoolOptions;
pub(crate) use std::time::Duration;

pub(crate) const TTL: Duration = Duration::from_secs(30);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
}

#[track_caller]
pub(crate) fn lock_error<T: std::fmt::Debug>(result: Result<T, Error>) -> LockError {
    match result {
        Err(Error::Lock(error)) => error,
        other => panic!("no error of the lock: {other:?}"),
    }
}

/// A manager that shares no lock with another one.
pub(crate) fn alone() -> LockManager {
    LockManager::in_memory()
}

pub(crate) async fn connect(url: &str, connections: u32) -> PgPool {
    let options = PgPoolOptions::new().max_connections(connections);
    options.connect(url).await.unwrap()
}

pub(crate) async fn start() -> (Postgres, PgPool) {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger (account text, payment text, rows_before bigint)");
    let db = connect(&postgres.url(), 10).await;
    create_table(&db).await.unwrap();
    (postgres, db)
}

pub(crate) async fn sqlite() -> sqlx::SqlitePool {
    let options = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    let db = options
        .test_before_acquire(false)
        .connect("sqlite::memory:");
    let db = db.await.unwrap();
    create_table(&db).await.unwrap();
    db
}

/// Only adds a row, so no row lock of the database protects what it has read.
pub(crate) async fn book(
    tx: &mut sqlx::PgConnection,
    account: &str,
    payment: &str,
) -> Result<i64, Error> {
    let count = sqlx::query_scalar("SELECT count(*) FROM ledger WHERE account = $1");
    let before: i64 = count.bind(account).fetch_one(&mut *tx).await?;
    let insert = sqlx::query("INSERT INTO ledger VALUES ($1, $2, $3)");
    insert
        .bind(account)
        .bind(payment)
        .bind(before)
        .execute(tx)
        .await?;
    Ok(before)
}

pub(crate) fn rows(postgres: &Postgres) -> String {
    postgres.query("SELECT count(*) FROM ledger")
}

/// Waits until a query returns this.
pub(crate) async fn until(postgres: &Postgres, query: &str, expected: &str) {
    lock_tests::eventually(lock_tests::DEADLINE, query, || {
        let found = postgres.query(query);
        (found == expected).then_some(()).ok_or(found)
    })
    .await;
}

/// Holds up each commit that has added to the ledger, until the returned transaction ends.
pub(crate) async fn hold_commits(postgres: &Postgres, db: &PgPool) -> sqlx::PgTransaction<'static> {
    postgres.query(
        "CREATE OR REPLACE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'",
);
    postgres.query(
"DROP TRIGGER IF EXISTS gate ON ledger;
         CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()",
    );
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT pg_advisory_xact_lock(1)");
    close.execute(&mut *gate).await.unwrap();
    gate
}

pub(crate) const WAITING: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";
