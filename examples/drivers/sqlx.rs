//! The sqlx recipes from `docs/reference/databases.md`: calling existing helpers, and retrying after a deadlock.
//!
//! They need the crates `anyhow`, `fastrand`, `sqlx` and `tokio`.

use std::time::Duration;

use anyhow::Result;
use lock_runtime::{LockError, distributed_lock};
use sqlx::{Acquire, Connection, PgPool, Postgres, Transaction};

async fn with_transaction(tx: &mut Transaction<'_, Postgres>) -> Result<()> {
    sqlx::query("INSERT INTO ledger DEFAULT VALUES")
        .execute(&mut **tx)
        .await?;
    Ok(())
}

/// A helper that is generic over `Acquire`. It is not an `async fn`, because the compiler then could not prove that its
/// future is `Send`.
#[expect(clippy::manual_async_fn)]
fn generic<'a, 'c, A>(db: A) -> impl Future<Output = Result<()>> + Send + 'a
where
    A: Acquire<'c, Database = Postgres> + Send + 'a,
{
    async move {
        let mut connection = db.acquire().await?;
        sqlx::query("INSERT INTO ledger DEFAULT VALUES")
            .execute(&mut *connection)
            .await?;
        Ok(())
    }
}

/// Calls both helpers inside the attribute's transaction. An `Err` rolls back their work too.
#[distributed_lock(
    key = "ledger",
    ttl = "8s",
    max_hold = "30s",
    on_cancel = finish,
    database = pool,
    transaction = tx,
)]
pub(crate) async fn with_helpers(pool: PgPool, commits: bool) -> Result<()> {
    sqlx::query("INSERT INTO ledger DEFAULT VALUES")
        .execute(&mut *tx)
        .await?;
    let mut nested = Connection::begin(tx).await?;
    with_transaction(&mut nested).await?;
    nested.commit().await?;
    generic(&mut *tx).await?;
    anyhow::ensure!(commits);
    Ok(())
}

/// Appends a row to the ledger. Calls with different ids take different locks, so they can conflict in the database.
#[distributed_lock(
    key = "transfer:{id}",
    ttl = "30s",
    max_hold = "30s",
    database = db,
    transaction = tx,
    isolation = serializable,
)]
async fn transfer(db: &PgPool, id: i64) -> Result<()> {
    let before: i64 = sqlx::query_scalar("SELECT count(*) FROM ledger")
        .fetch_one(&mut *tx)
        .await?;
    sqlx::query("INSERT INTO ledger (rows_before) VALUES ($1)")
        .bind(before)
        .execute(tx)
        .await?;
    Ok(())
}

/// Whether the transaction is safe to retry: a statement hit a serialization failure (40001) or a deadlock (40P01), or
/// the library reported a rollback. In each case, nothing was committed.
fn is_retryable(error: &anyhow::Error) -> bool {
    let database_error = error
        .downcast_ref()
        .and_then(sqlx::Error::as_database_error);
    let code = database_error.and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("40001" | "40P01"))
        || matches!(error.downcast_ref(), Some(LockError::RolledBack { .. }))
}

pub(crate) async fn transfer_until_it_commits(db: &PgPool, id: i64) -> Result<()> {
    for attempt in 0..20 {
        match transfer(db, id).await {
            Err(error) if is_retryable(&error) => {}
            ended => return ended,
        }
        let backoff_ms = fastrand::u64(..=10 << attempt.min(7));
        tokio::time::sleep(Duration::from_millis(backoff_ms)).await;
    }
    transfer(db, id).await
}
