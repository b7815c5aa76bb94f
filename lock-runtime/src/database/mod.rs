//! The SQL and the drivers behind [transactions](crate::transaction). This file defines the traits that a driver
//! implements.

pub(crate) mod claim;
pub(crate) mod claimed_rows;
mod client_check;
#[cfg(any(
    feature = "deadpool-postgres-015",
    feature = "diesel-async-010",
    feature = "sea-orm-2",
    feature = "sqlx-08",
    feature = "sqlx-09"
))]
pub(crate) mod drivers;
mod early_ticks;
pub(crate) mod ending;
pub(crate) mod exposure;
pub(crate) mod failure;
pub(crate) mod given;
pub(crate) mod health;
pub(crate) mod limits;
pub(crate) mod locked_row;
pub(crate) mod outlines;
mod pool_watch;
pub(crate) mod receipt;
#[cfg(feature = "remember")]
pub(crate) mod results;
mod retry;
mod sql;
mod statements;
pub(crate) mod table;
pub(crate) mod test_table;
mod tries;

use std::fmt;
use std::sync::Arc;

use crate::util::fmt::{Escaped, shortened};
use pool_watch::PoolWatch;

/// A PostgreSQL or SQLite connection pool.
///
/// `docs/reference/databases.md` lists the supported drivers, and shows how to add another.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the `database` of a lock",
    label = "this must be a pool, or dereference to one",
    note = "enable the `lock-runtime` feature for your driver: `sqlx-08`, `sqlx-09`, `deadpool-postgres-015`, `sea-orm-2` or `diesel-async-010`",
    note = "if that feature is on, the pool's version must be the one in the feature's name, such as deadpool-postgres 0.15 for `deadpool-postgres-015`",
    note = "for another driver, implement `lock_runtime::transaction::Database`"
)]
pub trait Database: Sync {
    /// A connection checked out from the pool.
    type Session: Session;

    /// Checks out a connection that has no open transaction.
    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send;

    /// Returns an address that all clones of this pool share, so that its health can be tracked across calls.
    #[doc(hidden)]
    fn __pool_address(&self) -> Option<usize> {
        None
    }

    /// Starts watching for the end of this pool, so that a later one at its address is not mistaken for it.
    #[doc(hidden)]
    fn __watch(&self) -> PoolWatch {
        PoolWatch::new(|| false)
    }
}

/// A connection that is checked out for one call.
///
/// A session can be dropped at any `.await`, even during [`begin`](Self::begin). It must then roll back or close its
/// connection, so that no open transaction returns to the pool. If a [`query`](Self::query) outside a transaction was
/// cancelled, it must test or close the connection too. The server may have gone silent, as in a failover, and the pool
/// would hand out that connection again and again.
///
/// Prefer a rollback or a test in a task that keeps the connection checked out for a limited time, and then closes it. A
/// statement that is still waiting then counts towards the pool's size.
pub trait Session: Send + 'static {
    /// The connection type that the guarded function receives.
    type Connection: Send;

    /// Returns the database's SQL dialect.
    fn dialect(&self) -> Dialect;

    /// Returns the connection to pass to the guarded function.
    fn connection(&mut self) -> &mut Self::Connection;

    /// Runs one statement to completion, and returns the first column of its first row.
    ///
    /// All parameters and columns are bytes. The placeholders are `$1`, `$2` and so on. In SQLite's statements, they
    /// first appear in ascending order.
    fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> impl Future<Output = Result<Option<Vec<u8>>, DatabaseError>> + Send;

    /// Begins a transaction by running the given SQL, which can contain several statements.
    fn begin(
        &mut self,
        sql: &'static str,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Commits the transaction.
    fn commit(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Rolls the transaction back.
    fn rollback(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Runs SQL of the form `one statement; COMMIT; BEGIN …`, which leaves a new transaction open.
    ///
    /// The default implementation takes three round trips. Override it if the driver can send the SQL unchanged.
    fn commit_and_begin(
        &mut self,
        sql: &'static str,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send {
        async move {
            let Some((last, begin)) = sql.split_once("; COMMIT; ") else {
                return Err(DatabaseError::new(
                    Some("42601"),
                    "the text has no `COMMIT`",
                ));
            };
            self.query(last, &[]).await?;
            self.commit().await?;
            self.begin(begin).await
        }
    }

    /// Marks the connection to be closed when the session is dropped, for example because it is unresponsive or its
    /// server has become read-only.
    ///
    /// The connection must not return to the pool, and must not wait for a rollback: the server may still be running
    /// its last statement, and a pool that keeps such connections runs out of them.
    fn discard(&mut self);

    /// Returns how many connections the pool has, if `create_table` should test that a prepared statement outlasts the
    /// session. That only works with a pool that hands out a returned connection at once.
    #[doc(hidden)]
    fn __connections_to_check(&self) -> usize {
        0
    }
}

#[diagnostic::do_not_recommend]
impl<D: Database> Database for &D {
    type Session = D::Session;

    fn __pool_address(&self) -> Option<usize> {
        D::__pool_address(self)
    }

    fn __watch(&self) -> PoolWatch {
        D::__watch(self)
    }

    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send {
        D::connect(self)
    }
}

#[diagnostic::do_not_recommend]
impl<D: Database + Send> Database for Arc<D> {
    type Session = D::Session;

    fn __pool_address(&self) -> Option<usize> {
        D::__pool_address(self).or(Some(Arc::as_ptr(self).addr()))
    }

    fn __watch(&self) -> PoolWatch {
        D::__watch(self)
    }

    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send {
        D::connect(self)
    }
}

/// A [`Database`] that a call can keep while its function runs, as `database` without `transaction` requires.
///
/// It is implemented for all supported pools, and for any `Database` in an [`Arc`].
#[diagnostic::on_unimplemented(
    message = "without `transaction`, `{Self}` cannot be the `database` of a lock",
    label = "the call keeps this pool while its function runs",
    note = "enable the `lock-runtime` feature for your driver: `sqlx-08`, `sqlx-09`, `deadpool-postgres-015`, `sea-orm-2` or `diesel-async-010`",
    note = "if that feature is on, the pool's version must be the one in the feature's name, such as deadpool-postgres 0.15 for `deadpool-postgres-015`",
    note = "for another driver, implement `lock_runtime::transaction::Database`, and put the pool into an `Arc`"
)]
pub trait SharedDatabase {
    /// An owned handle to the same pool.
    type Shared: Database + Send + 'static;

    /// Returns an owned handle to the pool.
    fn share(&self) -> Self::Shared;
}

#[diagnostic::do_not_recommend]
impl<D: SharedDatabase> SharedDatabase for &D {
    type Shared = D::Shared;

    fn share(&self) -> D::Shared {
        D::share(self)
    }
}

#[diagnostic::do_not_recommend]
impl<D: Database + Send + 'static> SharedDatabase for Arc<D> {
    type Shared = Self;

    fn share(&self) -> Self {
        Arc::clone(self)
    }
}

/// The SQL dialect of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// SQLite 3.35 or later, where transactions run serially across all keys.
    Sqlite,
}

/// A transaction isolation level that overrides the database's default. It has no effect in SQLite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`.
    Serializable,
}

/// An error from a database driver.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DatabaseError {
    /// The PostgreSQL SQLSTATE, or the SQLite result code in decimal. `None` if the database did not respond.
    pub code: Option<String>,
    /// The error message. It is logged, so it must not contain row data.
    pub message: String,
    is_pool_timeout: bool,
}

impl DatabaseError {
    /// Creates an error from a code and a message.
    pub fn new(code: Option<&str>, message: impl Into<String>) -> Self {
        Self {
            code: code.map(str::to_owned),
            message: message.into(),
            is_pool_timeout: false,
        }
    }
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A trigger can put any text into the message.
        Escaped(&shortened(&self.message)).fmt(f)
    }
}

impl std::error::Error for DatabaseError {}
