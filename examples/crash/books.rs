//! Creates the shop's SQLite database, and checks that its charges and tickets add up.

use std::io::{Write, stdout};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};

pub(crate) const PRICE: i64 = 20;

pub(crate) async fn open(file: &Path) -> Result<SqlitePool> {
    let options = SqliteConnectOptions::new()
        .filename(file)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .busy_timeout(Duration::from_secs(30));
    Ok(SqlitePool::connect_with(options).await?)
}

pub(crate) async fn create(file: &Path) -> Result<SqlitePool> {
    let db = open(file).await?;
    let tables = "CREATE TABLE charges (client INTEGER NOT NULL, euros INTEGER NOT NULL);
                  CREATE TABLE tickets (id INTEGER PRIMARY KEY, client INTEGER NOT NULL)";
    sqlx::raw_sql(tables).execute(&db).await?;
    lock_runtime::transaction::create_table(&db).await?;
    Ok(db)
}

/// Prints each client's charges and tickets. Returns whether every client paid exactly once and has one ticket.
pub(crate) async fn check(db: &SqlitePool, clients: i64) -> Result<bool> {
    let account = "SELECT (SELECT coalesce(sum(euros), 0) FROM charges WHERE client = $1),
                          (SELECT count(*) FROM tickets WHERE client = $1)";
    let mut is_right = true;
    writeln!(stdout(), "\nclient  euros  tickets")?;
    for client in 1..=clients {
        let row = sqlx::query_as(account).bind(client).fetch_one(db);
        let (euros, tickets): (i64, i64) = row.await?;
        let is_paid_once = (euros, tickets) == (PRICE, 1);
        is_right &= is_paid_once;
        let remark = if is_paid_once { "" } else { "  wrong" };
        writeln!(stdout(), "{client:>6}  {euros:>5}  {tickets:>7}{remark}")?;
    }
    let verdict = if is_right { "right" } else { "WRONG" };
    writeln!(stdout(), "\nThe books are {verdict}.")?;
    Ok(is_right)
}
