//! Makes a pool use unnamed statements, for the drivers that can.

use crate::database::failure::Cause;
use crate::database::{Database, DatabaseError, PoolWatch, Session, SharedDatabase};

/// A pool that uses unnamed statements. Created by [`unprepared`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Unprepared<'a, P>(&'a P);

/// Wraps a pool of sqlx or deadpool-postgres whose connections do not keep prepared statements.
///
/// That is the case behind a pooler that does not support them, such as `PgBouncer` before 1.21 in transaction mode, and
/// if the pool recycles its connections with `DISCARD ALL`. Write `database = unprepared(&pool)`, and
/// `create_table(&unprepared(&pool))`. PostgreSQL then plans each statement again, and sqlx needs two extra round trips.
///
/// Your own queries must not keep prepared statements either. With sqlx, add `.persistent(false)`. With deadpool-postgres,
/// avoid `prepare_cached`, and use `query_typed` behind a pooler.
///
/// Requires the `sqlx-08`, `sqlx-09` or `deadpool-postgres-015` feature.
#[doc(alias = "pgbouncer")]
pub fn unprepared<P>(pool: &P) -> Unprepared<'_, P> {
    Unprepared(pool)
}

/// A session that can be switched to unnamed statements.
pub trait UnnamedStatements: Session {
    #[must_use]
    fn unprepared(self) -> Self;
}

#[diagnostic::do_not_recommend]
impl<P: Database<Session: UnnamedStatements>> Database for Unprepared<'_, P> {
    type Session = P::Session;

    fn __pool_address(&self) -> Option<usize> {
        self.0.__pool_address()
    }

    fn __watch(&self) -> PoolWatch {
        self.0.__watch()
    }

    async fn connect(&self) -> Result<P::Session, DatabaseError> {
        self.0.connect().await.map(UnnamedStatements::unprepared)
    }
}

/// An [`Unprepared`] that owns a handle to its pool.
#[derive(Debug)]
pub struct UnpreparedPool<P>(P);

#[diagnostic::do_not_recommend]
impl<P: Database<Session: UnnamedStatements>> Database for UnpreparedPool<P> {
    type Session = P::Session;

    fn __pool_address(&self) -> Option<usize> {
        self.0.__pool_address()
    }

    fn __watch(&self) -> PoolWatch {
        self.0.__watch()
    }

    async fn connect(&self) -> Result<P::Session, DatabaseError> {
        self.0.connect().await.map(UnnamedStatements::unprepared)
    }
}

#[diagnostic::do_not_recommend]
impl<P: SharedDatabase<Shared: Database<Session: UnnamedStatements>>> SharedDatabase
    for Unprepared<'_, P>
{
    type Shared = UnpreparedPool<P::Shared>;

    fn share(&self) -> Self::Shared {
        UnpreparedPool(self.0.share())
    }
}

/// Recommends [`unprepared`] if the error shows that the connection does not keep prepared statements.
pub(super) fn with_advice(mut error: DatabaseError) -> DatabaseError {
    if Cause::of(&error) == Cause::PreparedStatementMismatch {
        error.message.push_str(
            "; a pooler or `DISCARD ALL` can cause this, so pass `unprepared(&pool)` as `database` and to `create_table`",
        );
    }
    error
}
