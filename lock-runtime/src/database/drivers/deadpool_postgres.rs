//! The driver for deadpool-postgres. It is also the shortest example of how to write a driver.
//!
//! In your own crate, wrap the pool in a newtype, leave out `UnnamedStatements` and the hidden methods that start with
//! `__`, and build each error with `DatabaseError::new`. To run the driver test suite, install PostgreSQL 15 or later,
//! add this repository's `lock-tests` crate with the `drivers` feature, implement `Driver` and call `driver_tests!`.
//!
//! A body cannot call `tx.transaction()`, because committing that would also commit the library's transaction, without
//! its idempotency record. Without timeouts on the pool, a call waits for a connection for `wait` plus one `ttl` plus 2
//! s, and `create_table` waits indefinitely. With them, the limit is `wait_timeout`, plus `recycle_timeout` for each
//! idle connection, plus `create_timeout`.
//!
//! `RecyclingMethod::Clean` keeps prepared statements. Version 0.15 differs from 0.14.2 only in `Config`.

use std::error::Error as _;
use std::mem::DropGuard;
use std::ops::Deref;

use deadpool_postgres_015::tokio_postgres::types::{ToSql, Type};
use deadpool_postgres_015::tokio_postgres::{Error, Row};
use deadpool_postgres_015::{Object, Pool, PoolError, TimeoutType};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::ROLLBACK_TIMEOUT;
use super::unprepared::{UnnamedStatements, with_advice};
use crate::database::failure::{INVALID_PASSWORD_CODE, TLS_FAILURE_CODE};
use crate::database::limits::pool_timeout_error;
use crate::database::{Database, DatabaseError, Dialect, PoolWatch, Session, SharedDatabase};
use crate::util::fmt::with_sources;

/// Gives the guarded function only a shared reference to its client, so that it cannot call `transaction()`. Committing
/// such a transaction would also commit the library's, without its idempotency record.
#[derive(Debug)]
pub struct TransactionClient(Object);

impl Deref for TransactionClient {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionState {
    Idle,
    /// A statement outside a transaction has not completed.
    Querying,
    /// A transaction may be open.
    Open,
}

#[derive(Debug)]
pub struct DeadpoolSession {
    client: Option<TransactionClient>,
    state: TransactionState,
    is_discarded: bool,
    is_prepared: bool,
}

#[diagnostic::do_not_recommend]
impl Database for Pool {
    type Session = DeadpoolSession;

    fn __pool_address(&self) -> Option<usize> {
        Some(std::ptr::from_ref(self.manager()).addr())
    }

    fn __watch(&self) -> PoolWatch {
        let pool = self.weak();
        PoolWatch::new(move || pool.upgrade().is_none())
    }

    async fn connect(&self) -> Result<DeadpoolSession, DatabaseError> {
        let client = self.get().await;
        let client = client.map_err(|error| connect_error(self, &error))?;
        Ok(DeadpoolSession {
            client: Some(TransactionClient(client)),
            state: TransactionState::Idle,
            is_discarded: false,
            is_prepared: true,
        })
    }
}

#[diagnostic::do_not_recommend]
impl SharedDatabase for Pool {
    type Shared = Self;

    fn share(&self) -> Self {
        self.clone()
    }
}

impl UnnamedStatements for DeadpoolSession {
    fn unprepared(mut self) -> Self {
        self.is_prepared = false;
        self
    }
}

impl DeadpoolSession {
    /// Uses the connection's statement cache, so that PostgreSQL does not plan the statement again.
    async fn fetch_prepared(&mut self, sql: &str, parameters: &[&[u8]]) -> Result<Vec<Row>, Error> {
        let client = self.connection();
        let types = vec![Type::BYTEA; parameters.len()];
        let statement = client.prepare_typed_cached(sql, &types).await?;

        let values: Vec<_> = parameters
            .iter()
            .map(|bytes| bytes as &(dyn ToSql + Sync))
            .collect();
        client.query(&statement, &values).await
    }

    /// Takes one round trip, and works with any pooler and any recycling method.
    async fn fetch_unnamed(&mut self, sql: &str, parameters: &[&[u8]]) -> Result<Vec<Row>, Error> {
        let typed: Vec<_> = parameters
            .iter()
            .map(|bytes| (bytes as &(dyn ToSql + Sync), Type::BYTEA))
            .collect();
        self.connection().query_typed(sql, &typed).await
    }

    /// Runs SQL that can contain several statements.
    async fn send(&mut self, sql: &str) -> Result<(), DatabaseError> {
        let sent = self.connection().batch_execute(sql).await;
        sent.map_err(|error| convert(&error))
    }

    /// After an error, `drop` tests the connection with a rollback, because the pool may not yet know that it is closed.
    async fn end(&mut self, sql: &str) -> Result<(), DatabaseError> {
        self.state = TransactionState::Open;
        self.send(sql).await?;
        self.state = TransactionState::Idle;
        Ok(())
    }
}

impl Session for DeadpoolSession {
    type Connection = TransactionClient;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut TransactionClient {
        match &mut self.client {
            Some(client) => client,
            None => unreachable!("only `drop` takes the client"),
        }
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        let state = self.state;
        if state == TransactionState::Idle {
            self.state = TransactionState::Querying;
        }
        let rows = if self.is_prepared {
            self.fetch_prepared(sql, parameters).await
        } else {
            self.fetch_unnamed(sql, parameters).await
        };
        self.state = state;

        let first = rows.and_then(|rows| rows.first().map(|row| row.try_get(0)).transpose());
        first.map_err(|error| convert(&error))
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.state = TransactionState::Open;
        self.send(sql).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        self.end("COMMIT").await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.end("ROLLBACK").await
    }

    async fn commit_and_begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.send(sql).await
    }

    fn discard(&mut self) {
        self.is_discarded = true;
    }

    fn __connections_to_check(&self) -> usize {
        let client = self.client.as_ref().filter(|_| self.is_prepared);
        let pool = client.and_then(|client| Object::pool(client));
        pool.map_or(0, |pool| pool.status().size)
    }
}

/// Rolls back an open transaction, or tests the connection of a cancelled query, in a task. The connection stays checked
/// out until then, so a statement that is still waiting on the server counts towards the pool's size.
impl Drop for DeadpoolSession {
    fn drop(&mut self) {
        let needs_cleanup = self.state != TransactionState::Idle || self.is_discarded;
        let Some(TransactionClient(client)) = self.client.take_if(|_| needs_cleanup) else {
            return;
        };

        // Detaching a connection from its pool closes it. The pool would notice neither an open transaction nor a
        // server that has gone silent.
        let client = DropGuard::new(client, |client| drop(Object::take(client)));
        if !self.is_discarded
            && let Ok(runtime) = Handle::try_current()
        {
            let sql = match self.state {
                TransactionState::Open => "ROLLBACK",
                TransactionState::Idle | TransactionState::Querying => "",
            };
            runtime.spawn(async move {
                let cleanup = timeout(ROLLBACK_TIMEOUT, client.batch_execute(sql));
                if let Ok(Ok(())) = cleanup.await {
                    drop(DropGuard::dismiss(client));
                }
            });
        }
    }
}

fn connect_error(pool: &Pool, error: &PoolError) -> DatabaseError {
    let timeouts = pool.timeouts();
    match error {
        PoolError::Backend(error) => convert(error),
        PoolError::Timeout(TimeoutType::Wait) if let Some(limit) = timeouts.wait => {
            pool_timeout_error(limit, "the pool's `wait_timeout`")
        }
        PoolError::Timeout(TimeoutType::Create) if let Some(limit) = timeouts.create => {
            pool_timeout_error(limit, "the pool's `create_timeout`")
        }
        other => DatabaseError::new(None, other.to_string()),
    }
}

fn convert(error: &Error) -> DatabaseError {
    if let Some(response) = error.as_db_error() {
        let code = response.code().code();
        return with_advice(DatabaseError::new(Some(code), response.message()));
    }
    // The message names only the kind of the error, which has no other accessor. Its source has the cause.
    let message = with_sources(error.to_string(), error.source());
    let code = if message.starts_with("error performing TLS handshake") {
        Some(TLS_FAILURE_CODE)
    } else {
        message
            .ends_with("password missing")
            .then_some(INVALID_PASSWORD_CODE)
    };
    DatabaseError::new(code, message)
}
