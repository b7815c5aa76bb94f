//! A user's own driver, which uses only the public API. Services have copied this code, so it must keep compiling.

use std::time::Duration;

use deadpool_postgres::{Object, Pool};
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};

/// How long the rollback of a dropped session may take before its connection counts as unresponsive.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Db(pub(crate) Pool);

pub(crate) struct Pooled {
    client: Option<Object>,
    is_open: bool,
    is_querying: bool,
    is_discarded: bool,
}

/// Gives the guarded function only a `&Client`, so that it cannot call `transaction()`. Committing such a transaction
/// would also commit the library's, without its idempotency record.
impl std::ops::Deref for Pooled {
    type Target = tokio_postgres::Client;

    fn deref(&self) -> &Self::Target {
        self.client.as_ref().expect("only `drop` takes it")
    }
}

impl Database for Db {
    type Session = Pooled;

    async fn connect(&self) -> Result<Pooled, DatabaseError> {
        let client = self.0.get().await;
        let client = client.map_err(|error| DatabaseError::new(None, error.to_string()))?;
        Ok(Pooled {
            client: Some(client),
            is_open: false,
            is_querying: false,
            is_discarded: false,
        })
    }
}

impl Session for Pooled {
    type Connection = Self;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut Self {
        self
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        let typed = parameters
            .iter()
            .map(|bytes| (bytes as &(dyn ToSql + Sync), Type::BYTEA));
        let typed: Vec<_> = typed.collect();

        self.is_querying = true;
        let rows = self.query_typed(sql, &typed).await;
        self.is_querying = false;

        let first = rows.and_then(|rows| rows.first().map(|row| row.try_get(0)).transpose());
        first.map_err(|error| convert(&error))
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.is_open = true;
        let begun = self.batch_execute(sql).await;
        begun.map_err(|error| convert(&error))
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        self.end("COMMIT").await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.end("ROLLBACK").await
    }

    fn discard(&mut self) {
        self.is_discarded = true;
    }
}

impl Pooled {
    async fn end(&mut self, sql: &str) -> Result<(), DatabaseError> {
        let ended = self.batch_execute(sql).await;
        self.is_open = ended.is_err();
        ended.map_err(|error| convert(&error))
    }
}

/// Rolls back in a task, which also tests the connection of a cancelled query. The connection stays checked out until
/// then, so a statement that is still waiting on the server counts towards the pool's size.
impl Drop for Pooled {
    fn drop(&mut self) {
        if !self.is_open && !self.is_querying && !self.is_discarded {
            return;
        }

        let connection = CloseOnDrop(self.client.take());
        match Handle::try_current() {
            Ok(runtime) if !self.is_discarded => drop(runtime.spawn(connection.roll_back())),
            _ => drop(connection),
        }
    }
}

/// A connection that must not return to its pool as it is.
struct CloseOnDrop(Option<Object>);

impl CloseOnDrop {
    /// Returns the connection to its pool if the rollback succeeds in time.
    async fn roll_back(mut self) {
        let Some(client) = &self.0 else { return };
        let rollback = timeout(ROLLBACK_TIMEOUT, client.batch_execute("ROLLBACK")).await;
        if matches!(rollback, Ok(Ok(()))) {
            drop(self.0.take());
        }
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

fn convert(error: &tokio_postgres::Error) -> DatabaseError {
    match error.as_db_error() {
        Some(error) => DatabaseError::new(Some(error.code().code()), error.message()),
        None => DatabaseError::new(None, error.to_string()),
    }
}
