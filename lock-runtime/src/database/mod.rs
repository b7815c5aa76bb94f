//! The SQL and the drivers of [transactions](crate::transaction). This file says what a driver has to do.

pub(crate) mod claim;
pub(crate) mod claimed_rows;
pub(crate) mod commit;
#[cfg(any(
    feature = "diesel-async-010",
    feature = "sea-orm-2",
    feature = "sqlx-08",
    feature = "sqlx-09"
))]
pub(crate) mod drivers;
mod early_end;
mod early_ticks;
pub(crate) mod failure;
pub(crate) mod given;
pub(crate) mod limits;
pub(crate) mod locked_row;
pub(crate) mod receipt;
#[cfg(feature = "remember")]
pub(crate) mod results;
mod standby;
mod statements;
pub(crate) mod table;
mod tries;

use std::fmt;
use std::sync::Arc;

/// A pool of connections to PostgreSQL or SQLite. `docs/transactions.md` lists the drivers, and has a recipe for another one.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the `database` of a lock",
    label = "this must be a pool, or dereference to one",
    note = "enable the feature of `lock-runtime` for your driver and its version: `sqlx-08`, `sqlx-09`, `sea-orm-2` or `diesel-async-010`",
    note = "for another driver, implement `lock_runtime::transaction::Database`"
)]
pub trait Database: Sync {
    /// A connection that is taken from the pool.
    type Session: Session;

    /// Takes a connection that is in no transaction.
    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send;
}

/// One connection, for one call.
///
/// It can be dropped at any `.await`, even in [`begin`](Self::begin). Then it must roll back or close the connection, so that no
/// open transaction returns to the pool.
pub trait Session: Send + 'static {
    /// What the function gets.
    type Connection: Send;

    /// The kind of the database.
    fn dialect(&self) -> Dialect;

    /// The connection for the function.
    fn connection(&mut self) -> &mut Self::Connection;

    /// Runs one statement to its end, and returns the first column of its first row. All parameters and columns are bytes.
    /// `$1`, `$2` and so on first appear in this order.
    fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> impl Future<Output = Result<Option<Vec<u8>>, DatabaseError>> + Send;

    /// Begins a transaction with this text, which can have several statements.
    fn begin(
        &mut self,
        sql: &'static str,
    ) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Commits the transaction.
    fn commit(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Rolls the transaction back.
    fn rollback(&mut self) -> impl Future<Output = Result<(), DatabaseError>> + Send;

    /// Runs a text of the form `one statement; COMMIT; BEGIN …`, so another transaction is open afterwards.
    ///
    /// The default needs three round trips. Send the text as it is if the driver permits that.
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

    /// The connection is silent, or its server has become read-only. So it should be closed when this session is dropped.
    ///
    /// The default does nothing. That is enough for a session that closes its connection if it is dropped in a transaction.
    fn discard(&mut self) {}
}

#[diagnostic::do_not_recommend]
impl<D: Database> Database for &D {
    type Session = D::Session;

    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send {
        D::connect(self)
    }
}

#[diagnostic::do_not_recommend]
impl<D: Database + Send> Database for Arc<D> {
    type Session = D::Session;

    fn connect(&self) -> impl Future<Output = Result<Self::Session, DatabaseError>> + Send {
        D::connect(self)
    }
}

/// A [`Database`] that a call can keep while its function runs. `database` without `transaction` needs that.
///
/// The pools of all features have this trait, and so has each `Database` in an [`Arc`].
#[diagnostic::on_unimplemented(
    message = "without `transaction`, `{Self}` cannot be the `database` of a lock",
    label = "the call keeps this pool while its function runs",
    note = "enable the feature of `lock-runtime` for your driver and its version: `sqlx-08`, `sqlx-09`, `sea-orm-2` or `diesel-async-010`",
    note = "for another driver, implement `lock_runtime::transaction::Database`, and put the pool into an `Arc`"
)]
pub trait SharedDatabase {
    /// A handle of the same pool that borrows nothing.
    type Shared: Database + Send + 'static;

    /// Creates that handle.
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

/// The kind of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// SQLite 3.35 or later. The transactions of all keys run one at a time there.
    Sqlite,
}

/// The isolation level of a transaction, in place of the default of the database. It changes nothing in SQLite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`.
    Serializable,
}

/// An error of a driver.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DatabaseError {
    /// The SQLSTATE of PostgreSQL, or the result code of SQLite as a decimal number. `None`: the database has not answered.
    pub code: Option<String>,
    /// The message. It appears in logs, so it must not contain values of rows.
    pub message: String,
}

impl DatabaseError {
    /// An error with these fields.
    pub fn new(code: Option<&str>, message: impl Into<String>) -> Self {
        Self {
            code: code.map(str::to_owned),
            message: message.into(),
        }
    }
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for DatabaseError {}
