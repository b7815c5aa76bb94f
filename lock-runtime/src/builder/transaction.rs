//! `transaction` in the builder API: runs a closure in a database transaction under a lock.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::Finish;
use crate::by_type::success::JobResult;
use crate::call::outcome::transaction::{Lent, Transaction, transaction_in};
use crate::call::outcome::{Begun, Encode, Ran};
use crate::call::{Guard, running_lease};
use crate::database::{Database, Isolation, Session};
use crate::error::LockError;
use crate::jobs::Once;
use crate::lease::Lease;
use crate::manager::{Always, LockRequest};

type Connection<D> = <<D as Database>::Session as Session>::Connection;

/// A lock request whose closure runs in a database transaction. Created by [`LockRequest::transaction`].
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
#[non_exhaustive]
pub struct TransactionRequest<D, R = Always> {
    request: LockRequest<R>,
    database: D,
    isolation: Option<Isolation>,
}

impl<R> LockRequest<R> {
    /// Runs the closure in a transaction on `database`, like the attribute's `database` and `transaction` arguments.
    ///
    /// Call it after all other options. The closure receives the connection and the lease. As in sqlx, it returns a
    /// boxed future and must own any other values that it uses. The [`transaction`](crate::transaction) module
    /// describes the protocol.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(not(feature = "sqlx-09"))] fn main() {}
    /// # #[cfg(feature = "sqlx-09")] #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # let locks = lock_runtime::LockManager::in_memory();
    /// # let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
    /// # sqlx::query("CREATE TABLE entries (cents BIGINT)").execute(&pool).await?;
    /// lock_runtime::transaction::create_table(&pool).await?;
    /// let lock = locks
    ///     .lock("account:1")
    ///     .ttl(Duration::from_secs(8))
    ///     .max_hold(Duration::from_secs(30));
    /// let booked = lock.transaction(&pool).run(|tx, _lease| {
    ///     Box::pin(async move {
    ///         sqlx::query("INSERT INTO entries VALUES (500)")
    ///             .execute(tx)
    ///             .await
    ///     })
    /// });
    /// assert_eq!(booked.await??.rows_affected(), 1);
    /// # Ok(()) }
    /// ```
    pub fn transaction<D: Database>(self, database: D) -> TransactionRequest<D, R> {
        TransactionRequest {
            request: self,
            database,
            isolation: None,
        }
    }
}

impl<D, R> TransactionRequest<D, R> {
    /// Sets the isolation level. By default, the database's own default applies.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = Some(isolation);
        self
    }

    /// Lets the call proceed while Redis is down. See [`LockRequest::redis_is_optional`].
    pub fn redis_is_optional(mut self) -> Self {
        self.request = self.request.redis_is_optional();
        self
    }
}

macro_rules! without_result {
    ($($runs:ty),+) => {$(
        impl<D: Database> TransactionRequest<D, $runs> {
            /// Acquires the lock, runs the closure and commits if it returns `Ok`. Any other outcome rolls back.
            ///
            /// # Errors
            ///
            /// Returns a [`LockError`] if the closure did not run, was cancelled, or returned `Ok` but the commit
            /// failed or was not confirmed. The closure's own error is in the inner `Result`.
            pub async fn run<F, T, E>(self, body: F) -> Result<Result<T, E>, LockError>
            where
                F: for<'c> FnOnce(&'c mut Connection<D>, Arc<Lease>) -> BoxFuture<'c, Result<T, E>> + Send + 'static,
                T: Send + 'static,
                E: Send + 'static,
            {
                let mut guard = Guard::new(self.request);
                let Begun::Open(open) = guard.begin(transaction_in(&self.database, self.isolation), &()).await?;
                Ran::output(run(guard, open, body, ()).await)
            }
        }
    )+};
}

without_result!(Always, Once, Finish);

#[cfg(feature = "remember")]
impl<D: Database, C> TransactionRequest<D, super::remember::Remember<C>> {
    /// Returns the stored result if there is one. Otherwise, runs the closure and commits its `Ok` value together with
    /// its work.
    ///
    /// Requires the `remember` feature.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if no stored result can be returned and the closure did not run, was cancelled, or
    /// returned `Ok` but the commit failed or was not confirmed. The closure's own error is in the inner `Result`.
    pub async fn run<F, T, E>(
        self,
        body: F,
    ) -> Result<Result<super::remember::Remembered<T>, E>, LockError>
    where
        F: for<'c> FnOnce(&'c mut Connection<D>, Arc<Lease>) -> BoxFuture<'c, Result<T, E>>
            + Send
            + 'static,
        T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
        E: Send + 'static,
    {
        use super::remember::Remembered;
        use crate::codec::Storable;

        let (mut guard, codec) = (Guard::new(self.request), Result::<T, E>::codec());
        let outcome = transaction_in(&self.database, self.isolation);
        let open = match guard.begin(outcome, &codec).await? {
            Begun::Replayed(value) => return Ok(Ok(Remembered::replayed(value))),
            Begun::Open(open) => open,
        };
        run(guard, open, body, codec).await.map(Remembered::of)
    }
}

fn run<S, F, T, E>(
    guard: Guard,
    (transaction, mut lent): (Transaction<S>, Lent<S>),
    body: F,
    value: impl Encode<Result<T, E>> + Send + 'static,
) -> BoxFuture<'static, Result<Ran<Result<T, E>>, LockError>>
where
    S: Session,
    F: for<'c> FnOnce(&'c mut S::Connection, Arc<Lease>) -> BoxFuture<'c, Result<T, E>>
        + Send
        + 'static,
    T: Send + 'static,
    E: Send + 'static,
{
    let body = async move { body(lent.connection(), running_lease()).await };
    if guard.finishes() {
        Box::pin(guard.spawn(
            transaction,
            body,
            Result::is_ok,
            value,
            JobResult::error_text,
        ))
    } else {
        Box::pin(guard.complete(transaction, body, Result::is_ok, value))
    }
}
