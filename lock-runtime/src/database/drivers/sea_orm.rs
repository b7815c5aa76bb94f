//! The driver for `SeaORM`'s `DatabaseConnection`.
//!
//! The only way to hold on to a connection is a `DatabaseTransaction`, which sends its own `BEGIN`, and a `ROLLBACK`
//! when dropped. PostgreSQL warns about a `BEGIN` inside a transaction and a `ROLLBACK` outside one. A session
//! therefore always keeps a transaction open, using an empty one between two real ones.
//!
//! Without `SeaORM`'s `runtime-tokio` feature, the library cannot close an unresponsive connection, which then occupies
//! a pool slot until TCP times out.

use std::mem::DropGuard;
use std::sync::LazyLock;

use sea_orm_2::{
    ConnAcquireErr, ConnectionTrait, DatabaseConnection, DatabaseConnectionType,
    DatabaseTransaction, DbBackend, DbErr, RuntimeErr, Statement, TransactionTrait,
};
use sqlx_core_09::rt::{spawn, timeout};
use tokio::runtime::{Builder, Handle};

use super::{ROLLBACK_TIMEOUT, client_error};
use crate::database::limits::{pool_timeout_error, wait_with_requeue};
use crate::database::{Database, DatabaseError, Dialect, PoolWatch, Session, SharedDatabase};

#[derive(Debug)]
pub struct SeaSession {
    transaction: Option<DatabaseTransaction>,
    /// Whether a statement may be running: one of ours that was cancelled, or one of the guarded function.
    may_be_busy: bool,
    is_discarded: bool,
}

/// Drops a value, and closes the pooled connection that it holds, for which `SeaORM` has no method.
///
/// sqlx returns a dropped connection to its pool in a task, which first waits for the server without a time limit. A
/// runtime that has shut down drops that task instead, and sqlx then closes the connection and frees its slot.
fn close<T>(holder: T) {
    static STOPPED_RUNTIME: LazyLock<Option<Handle>> = LazyLock::new(|| {
        let runtime = Builder::new_current_thread().build().ok()?;
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        Some(handle)
    });

    let _context = STOPPED_RUNTIME.as_ref().map(Handle::enter);
    drop(holder);
}

fn is_postgres_pool(database: &DatabaseConnection) -> bool {
    matches!(
        database.inner,
        DatabaseConnectionType::SqlxPostgresPoolConnection(_)
    )
}

#[diagnostic::do_not_recommend]
impl Database for DatabaseConnection {
    type Session = SeaSession;

    fn __pool_address(&self) -> Option<usize> {
        is_postgres_pool(self)
            .then(|| std::ptr::from_ref(self.get_postgres_connection_pool().options()).addr())
    }

    fn __watch(&self) -> PoolWatch {
        if is_postgres_pool(self) {
            PoolWatch::until(self.get_postgres_connection_pool().close_event())
        } else {
            PoolWatch::new(|| true)
        }
    }

    async fn connect(&self) -> Result<SeaSession, DatabaseError> {
        if !is_postgres_pool(self) {
            return Err(DatabaseError::new(
                Some("0A000"),
                "with SeaORM, only a pool for PostgreSQL is supported",
            ));
        }
        let pool = self.get_postgres_connection_pool();
        let is_queued = pool.num_idle() == 0 && pool.size() >= pool.options().get_max_connections();
        let wait = |time| async move {
            // If the `BEGIN` is cancelled, its connection is out of reach for a test.
            let mut begin = DropGuard::new(self.begin(), close);
            timeout(time, &mut *begin).await.ok()
        };
        let limit = pool.options().get_acquire_timeout();
        let begun = match wait_with_requeue(limit, is_queued, wait).await {
            None | Some(Err(DbErr::ConnectionAcquire(ConnAcquireErr::Timeout))) => {
                return Err(pool_timeout_error(limit, "the pool's `acquire_timeout`"));
            }
            Some(begun) => begun,
        };
        Ok(SeaSession {
            transaction: Some(begun.map_err(|error| convert(&error))?),
            may_be_busy: false,
            is_discarded: false,
        })
    }
}

#[diagnostic::do_not_recommend]
impl SharedDatabase for DatabaseConnection {
    type Shared = Self;

    fn share(&self) -> Self {
        self.clone()
    }
}

impl SeaSession {
    /// Runs unprepared SQL, which can contain several statements. The SQL must leave a transaction open.
    async fn send(&mut self, sql: &str) -> Result<(), DatabaseError> {
        self.may_be_busy = true;
        let sent = self.connection().execute_unprepared(sql).await;
        sent.map(drop).map_err(|error| convert(&error))
    }

    /// Ends the real transaction with `sql`, after which the guarded function sends no more statements.
    async fn end(&mut self, sql: &str) -> Result<(), DatabaseError> {
        let ended = self.send(sql).await;
        self.may_be_busy = ended.is_err();
        ended
    }
}

impl Session for SeaSession {
    type Connection = DatabaseTransaction;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut DatabaseTransaction {
        match &mut self.transaction {
            Some(transaction) => transaction,
            None => unreachable!("only `drop` takes the transaction"),
        }
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        let values = parameters.iter().map(|bytes| bytes.to_vec().into());
        let statement = Statement::from_sql_and_values(DbBackend::Postgres, sql, values);

        let was_busy = std::mem::replace(&mut self.may_be_busy, true);
        let rows = self.connection().query_all_raw(statement).await;
        self.may_be_busy = was_busy;

        let first =
            rows.and_then(|rows| rows.first().map(|row| row.try_get_by_index(0)).transpose());
        first.map_err(|error| convert(&error))
    }

    /// Commits the session's current transaction and runs `sql`. Most scripts start with `BEGIN; COMMIT` to end a
    /// leftover transaction. That `BEGIN` is omitted here, because a transaction is always open.
    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        let begin = sql.strip_prefix("BEGIN; COMMIT; ").unwrap_or(sql);
        self.send(&format!("COMMIT; {begin}")).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        let committed = self.end("COMMIT; BEGIN").await;
        // PostgreSQL skips the `BEGIN` after a failed `COMMIT`, so send it again.
        if committed.as_ref().is_err_and(|error| error.code.is_some()) {
            drop(self.send("BEGIN").await);
        }
        committed
    }

    /// Rolls back with `AND CHAIN`, which begins a new transaction only if one was open. If a nested transaction fails
    /// to begin, `SeaORM` ends ours too, and an unconditional `BEGIN` would then leave a transaction open in the pool.
    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.end("ROLLBACK AND CHAIN").await
    }

    async fn commit_and_begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.send(sql).await
    }

    fn discard(&mut self) {
        self.is_discarded = true;
    }
}

/// Tests a connection that may be busy in a task, and closes it unless the server responds in time. The connection stays
/// checked out until then, so a statement that is still waiting on the server counts towards the pool's size.
impl Drop for SeaSession {
    fn drop(&mut self) {
        let needs_cleanup = self.may_be_busy || self.is_discarded;
        let Some(transaction) = self.transaction.take_if(|_| needs_cleanup) else {
            return;
        };

        // The server ends a discarded connection too, because `close` only works if sqlx has its tokio feature. That
        // alone is not enough, because the user may lack the permission.
        let is_discarded = self.is_discarded;
        let sql = if is_discarded {
            "ROLLBACK; SET LOCAL ROLE NONE; SELECT pg_terminate_backend(pg_backend_pid())"
        } else {
            ""
        };
        spawn(async move {
            let cleanup = timeout(ROLLBACK_TIMEOUT, transaction.execute_unprepared(sql)).await;
            if is_discarded || cleanup.is_err() {
                close(transaction);
            }
        });
    }
}

fn convert(error: &DbErr) -> DatabaseError {
    if let DbErr::Conn(cause) | DbErr::Exec(cause) | DbErr::Query(cause) = error
        && let RuntimeErr::SqlxError(cause) = cause
        && let Some(refusal) = cause.as_database_error()
    {
        return DatabaseError::new(refusal.code().as_deref(), refusal.message());
    }
    client_error(error.to_string())
}
