//! The driver for diesel-async's bb8 and deadpool pools.
//!
//! Transactions begin through Diesel's transaction manager, so a nested transaction in the body becomes a savepoint.
//!
//! A connection inside `begin_test_transaction` is rejected, because the call would commit that transaction. If bb8's
//! default test on checkout is cancelled, bb8 puts the connection back, so `docs/reference/databases.md` prints another test.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::{Deref, DerefMut};

use diesel::connection::InstrumentationEvent;
use diesel::pg::Pg;
use diesel::query_builder::{AstPass, Query, QueryFragment, QueryId};
use diesel::result::{ConnectionError, Error, QueryResult};
use diesel::sql_types::Binary;
use diesel_async_010::pooled_connection::{PoolError, bb8, deadpool};
use diesel_async_010::{
    AnsiTransactionManager, AsyncConnection, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection,
    TransactionManager,
};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::ROLLBACK_TIMEOUT;
use crate::database::{Database, DatabaseError, Dialect, PoolWatch, Session, SharedDatabase};

/// A connection checked out from a bb8 or deadpool pool.
pub trait PoolConnection: DerefMut<Target = AsyncPgConnection> + Send + 'static {
    fn close(self);
}

/// Closes the connection by detaching it from the pool. Otherwise, deadpool would only notice a broken connection at
/// its next checkout, and the rows would stay locked until then.
impl PoolConnection for deadpool::Object<AsyncPgConnection> {
    fn close(self) {
        drop(Self::take(self));
    }
}

/// Wraps a bb8 connection to hide its lifetime parameter. Inside a future, the compiler loses track of that lifetime
/// being `'static`, so no function with `transaction` could be spawned.
pub struct Bb8Connection(bb8::PooledConnection<'static, AsyncPgConnection>);

impl fmt::Debug for Bb8Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bb8Connection").finish_non_exhaustive()
    }
}

impl Deref for Bb8Connection {
    type Target = AsyncPgConnection;

    fn deref(&self) -> &AsyncPgConnection {
        &self.0
    }
}

impl DerefMut for Bb8Connection {
    fn deref_mut(&mut self) -> &mut AsyncPgConnection {
        &mut self.0
    }
}

impl PoolConnection for Bb8Connection {
    fn close(mut self) {
        AnsiTransactionManager::transaction_manager_status_mut(&mut *self).set_in_error();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionState {
    Idle,
    /// No transaction is open, but a statement has not completed, or the server has rejected a `COMMIT` or `ROLLBACK`.
    Untested,
    Open,
    /// A `BEGIN`, `COMMIT` or `ROLLBACK` has not completed, a `BEGIN` has failed, or the session was discarded.
    Unknown,
}

/// A pooled connection that is closed on drop, unless it is known to be idle.
struct Checkout<C: PoolConnection> {
    connection: Option<C>,
    state: TransactionState,
    /// Whether Diesel's instrumentation has been notified of a transaction's start, but not yet of its end.
    has_reported_begin: bool,
}

impl<C: PoolConnection> Checkout<C> {
    fn connection(&mut self) -> &mut AsyncPgConnection {
        match &mut self.connection {
            Some(connection) => connection,
            None => unreachable!("only `drop` takes the connection"),
        }
    }

    fn report_end(&mut self, commits: bool) {
        let event = if commits {
            InstrumentationEvent::commit_transaction
        } else {
            InstrumentationEvent::rollback_transaction
        };
        if let (true, Some(connection)) = (
            std::mem::take(&mut self.has_reported_begin),
            &mut self.connection,
        ) {
            connection
                .instrumentation()
                .on_connection_event(event(NonZeroU32::MIN));
        }
    }

    /// Ends the transaction and all its savepoints with `sql`. If the server rejects a commit, it has rolled the
    /// transaction back.
    async fn end(&mut self, sql: &str) -> Result<(), DatabaseError> {
        self.state = TransactionState::Unknown;
        self.report_end(sql == "COMMIT");
        let ended = self.connection().batch_execute(sql).await;
        let ended = ended.map_err(|error| convert(&error));
        self.state = match &ended {
            Ok(()) => TransactionState::Idle,
            // The server may be closing the connection, which the pool would notice too late.
            Err(error) if error.code.is_some() => TransactionState::Untested,
            Err(_) => return ended,
        };
        *self.connection().transaction_state() = AnsiTransactionManager::default();
        ended
    }

    /// Makes the connection fit for its pool, if the server responds.
    async fn clean_up(&mut self) {
        if self.state == TransactionState::Open {
            drop(self.end("ROLLBACK").await);
        } else if self.connection().batch_execute("").await.is_ok() {
            self.state = TransactionState::Idle;
        }
    }
}

impl<C: PoolConnection> Drop for Checkout<C> {
    fn drop(&mut self) {
        self.report_end(false);
        if let Some(connection) = self
            .connection
            .take_if(|_| self.state != TransactionState::Idle)
        {
            connection.close();
        }
    }
}

pub struct DieselSession<C: PoolConnection>(Checkout<C>);

impl<C: PoolConnection> fmt::Debug for DieselSession<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DieselSession").finish_non_exhaustive()
    }
}

impl<C: PoolConnection> DieselSession<C> {
    fn new(connection: C) -> Self {
        Self(Checkout {
            connection: Some(connection),
            state: TransactionState::Idle,
            has_reported_begin: false,
        })
    }
}

impl<C: PoolConnection> Session for DieselSession<C> {
    type Connection = AsyncPgConnection;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut AsyncPgConnection {
        self.0.connection()
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        let state = self.0.state;
        if state == TransactionState::Idle {
            self.0.state = TransactionState::Untested;
        }
        let rows = RawQuery { sql, parameters }
            .load::<Vec<u8>>(self.connection())
            .await;
        self.0.state = state;

        Ok(rows.map_err(|error| convert(&error))?.into_iter().next())
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.0.state = TransactionState::Unknown;
        self.0.has_reported_begin = true;
        let begun = AnsiTransactionManager::begin_transaction_sql(self.connection(), sql).await;
        // Do not close a connection that is in a test transaction. On its replacement, the next call would really
        // commit.
        if matches!(begun, Err(diesel::result::Error::AlreadyInTransaction)) {
            self.0.state = TransactionState::Idle;
            self.0.has_reported_begin = false;
        }
        begun.map_err(|error| convert(&error))?;
        self.0.state = TransactionState::Open;
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        let status = AnsiTransactionManager::transaction_manager_status_mut(self.connection());
        if !matches!(status.transaction_depth(), Ok(Some(depth)) if depth.get() == 1) {
            return Err(DatabaseError::new(
                Some("25000"),
                "the function has left a savepoint open",
            ));
        }
        self.0.end("COMMIT").await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        match self.0.state {
            TransactionState::Open => self.0.end("ROLLBACK").await,
            TransactionState::Idle | TransactionState::Untested | TransactionState::Unknown => {
                Ok(())
            }
        }
    }

    async fn commit_and_begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.0.state = TransactionState::Unknown;
        let begun = self.connection().batch_execute(sql).await;
        begun.map_err(|error| convert(&error))?;
        self.0.state = TransactionState::Open;
        Ok(())
    }

    fn discard(&mut self) {
        self.0.state = TransactionState::Unknown;
    }
}

/// Rolls back an open transaction, or tests a connection that may be unusable, in a task if there is a tokio runtime.
/// The connection stays checked out until that ends or times out, so a statement that is still running counts towards
/// the pool's size.
impl<C: PoolConnection> Drop for DieselSession<C> {
    fn drop(&mut self) {
        if let TransactionState::Open | TransactionState::Untested = self.0.state
            && let Ok(runtime) = Handle::try_current()
        {
            let mut checkout = Checkout {
                connection: self.0.connection.take(),
                state: self.0.state,
                has_reported_begin: self.0.has_reported_begin,
            };
            runtime.spawn(async move {
                timeout(ROLLBACK_TIMEOUT, checkout.clean_up()).await.ok();
            });
        }
    }
}

#[diagnostic::do_not_recommend]
impl Database for deadpool::Pool<AsyncPgConnection> {
    type Session = DieselSession<deadpool::Object<AsyncPgConnection>>;

    fn __pool_address(&self) -> Option<usize> {
        Some(std::ptr::from_ref(self.manager()).addr())
    }

    fn __watch(&self) -> PoolWatch {
        let pool = self.weak();
        PoolWatch::new(move || pool.upgrade().is_none())
    }

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.get()
            .await
            .map(DieselSession::new)
            .map_err(|error| match error {
                deadpool::PoolError::Backend(error) => connect_error(&error),
                other => DatabaseError::new(None, other.to_string()),
            })
    }
}

#[diagnostic::do_not_recommend]
impl Database for bb8::Pool<AsyncPgConnection> {
    type Session = DieselSession<Bb8Connection>;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.get_owned()
            .await
            .map(|connection| DieselSession::new(Bb8Connection(connection)))
            .map_err(|error| match error {
                bb8::RunError::User(error) => connect_error(&error),
                other @ bb8::RunError::TimedOut => DatabaseError::new(None, other.to_string()),
            })
    }
}

macro_rules! impl_shared_database {
    ($($pool:ident),+) => {$(
        #[diagnostic::do_not_recommend]
        impl SharedDatabase for $pool::Pool<AsyncPgConnection> {
            type Shared = Self;

            fn share(&self) -> Self {
                self.clone()
            }
        }
    )+};
}

impl_shared_database!(bb8, deadpool);

/// One of this crate's SQL statements as a Diesel query. Unlike `sql_query`, it is prepared once per connection, and
/// its column needs no name.
struct RawQuery<'a> {
    sql: &'static str,
    parameters: &'a [&'a [u8]],
}

impl Query for RawQuery<'_> {
    type SqlType = Binary;
}

impl diesel::query_dsl::RunQueryDslSupport for RawQuery<'_> {}

impl QueryId for RawQuery<'_> {
    type QueryId = ();

    const HAS_STATIC_QUERY_ID: bool = false;
}

impl QueryFragment<Pg> for RawQuery<'_> {
    /// Binds each occurrence of `$N` as a separate parameter, because Diesel numbers the placeholders itself.
    fn walk_ast<'b>(&'b self, mut out: AstPass<'_, 'b, Pg>) -> QueryResult<()> {
        let mut parts = self.sql.split('$');
        out.push_sql(parts.next().unwrap_or_default());
        for part in parts {
            let rest = part.trim_start_matches(|it: char| it.is_ascii_digit());
            let number = part
                .strip_suffix(rest)
                .and_then(|digits| digits.parse::<usize>().ok());
            let parameter = number.and_then(|number| self.parameters.get(number.checked_sub(1)?));
            let missing = || Error::QueryBuilderError("a parameter is missing".into());
            out.push_bind_param::<Binary, _>(parameter.ok_or_else(missing)?)?;
            out.push_sql(rest);
        }
        Ok(())
    }
}

fn connect_error(error: &PoolError) -> DatabaseError {
    match error {
        PoolError::ConnectionError(ConnectionError::CouldntSetupConfiguration(error))
        | PoolError::QueryError(error) => convert(error),
        PoolError::ConnectionError(other) => DatabaseError::new(None, other.to_string()),
    }
}

fn convert(error: &Error) -> DatabaseError {
    match error {
        Error::DatabaseError(_, response) => {
            let code = response.sqlstate().map(|code| code.to_string());
            DatabaseError::new(code.as_deref(), response.message())
        }
        // Reject a test transaction, because our commit would make the test's changes permanent.
        Error::AlreadyInTransaction => DatabaseError::new(
            Some("25001"),
            "the pool has a connection in a transaction; do not use `begin_test_transaction`",
        ),
        other => DatabaseError::new(None, other.to_string()),
    }
}
