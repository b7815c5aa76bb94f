//! `database` and `transaction`: the database has the last word, even if the lock excludes nothing.

mod drivers;
mod errors;
mod other_driver;
mod pool;
mod rule;
mod storm;

use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager};
use lock_tests::Postgres;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
}

#[track_caller]
fn lock_error<T: std::fmt::Debug>(result: Result<T, Error>) -> LockError {
    match result {
        Err(Error::Lock(error)) => error,
        other => panic!("no error of the lock: {other:?}"),
    }
}

/// A manager that shares no lock with another one.
fn alone() -> LockManager {
    LockManager::in_memory()
}

async fn connect(url: &str, connections: u32) -> PgPool {
    let options = PgPoolOptions::new().max_connections(connections);
    options.connect(url).await.unwrap()
}

async fn start() -> (Postgres, PgPool) {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger (account text, payment text, rows_before bigint)");
    let db = connect(&postgres.url(), 10).await;
    create_table(&db).await.unwrap();
    (postgres, db)
}

/// Only adds a row, so no row lock of the database protects what it has read.
async fn book(tx: &mut sqlx::PgConnection, account: &str, payment: &str) -> Result<i64, Error> {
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

fn rows(postgres: &Postgres) -> String {
    postgres.query("SELECT count(*) FROM ledger")
}
