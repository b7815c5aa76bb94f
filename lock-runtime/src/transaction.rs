//! Work in your database that commits exactly once, whatever happens to Redis.
//!
//! The attribute takes `database` and `transaction`, and [`LockRequest::transaction`](crate::LockRequest::transaction) does the
//! same by hand. Both need the table of [`create_table`].
//!
//! With the feature `sqlx-08` or `sqlx-09`, a `PgPool`, a `SqlitePool` and an `AnyPool` of that version are a [`Database`].
//! For PostgreSQL, `sea-orm-2` adds the `DatabaseConnection` of `SeaORM`, and `diesel-async-010` adds the pools of diesel-async.
//!
//! # The rule
//!
//! The table has one row for each key. After a call has got its lock, it *claims* that row with a random owner. The same statement
//! returns the *receipt* of work that is done. In that case, the call commits its claim before it returns the stored answer, so the
//! answer is as durable as a new commit. Otherwise, the body runs in a transaction. The last statement of that transaction replaces the
//! owner, but only if it is still that of the call. So the last claim wins, and no clock decides.
//!
//! With `redis = optional`, the claim is a part of the transaction of the body. So the rows stay locked, and later callers wait for them.

#[cfg(feature = "remember")]
pub use crate::call::DatabaseRequest;
pub use crate::call::TransactionRequest;
#[cfg(any(feature = "sqlx-08", feature = "sqlx-09"))]
pub use crate::database::drivers::sqlx::{Unprepared, unprepared};
pub use crate::database::table::{CREATE_TABLE, create_table};
pub use crate::database::{Database, DatabaseError, Dialect, Isolation, Session, SharedDatabase};
