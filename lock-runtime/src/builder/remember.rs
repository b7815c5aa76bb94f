//! `remember` in the builder API: stores a closure's `Ok` value, and returns it to later calls with the same key.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Finish;
use crate::by_type::success::JobResult;
use crate::call::outcome::table::results_in;
use crate::call::outcome::{Begun, Nodes, Outcome, Ran, Store};
use crate::call::{Guard, running_lease};
use crate::codec::Storable;
use crate::database::SharedDatabase;
use crate::error::LockError;
use crate::lease::Lease;
use crate::manager::LockRequest;
use crate::options::{OnCancel, RememberOptions};
use crate::request_hash;

/// Type parameter of a [`LockRequest`] whose result is stored.
///
/// `C` selects what happens if the caller is dropped: [`Finish`] or [`Stop`].
///
/// Requires the `remember` feature.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Remember<C = Finish>(PhantomData<C>);

/// Type parameter of a [`Remember`] request whose closure is cancelled when the caller is dropped.
///
/// Requires the `remember` feature.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Stop;

/// The value returned by a request with [`remember`](LockRequest::remember).
///
/// Requires the `remember` feature.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remembered<T> {
    /// The value, which is shared by all calls with this key.
    pub value: T,
    /// `true` if this call's closure produced the value, and `false` if it is a stored result.
    pub is_fresh: bool,
}

impl<T> Remembered<T> {
    pub(super) fn replayed(value: T) -> Self {
        let is_fresh = false;
        Self { value, is_fresh }
    }

    pub(super) fn of<E>(Ran { output, is_fresh }: Ran<Result<T, E>>) -> Result<Self, E> {
        output.map(|value| Self { value, is_fresh })
    }
}

impl LockRequest {
    /// Makes the lock key a result key: an `Ok` value is stored as JSON for `time`, and returned to later calls.
    ///
    /// Those calls do not run their closure. Errors are not stored, so a failed call can be retried. The closure runs
    /// as with [`finish_on_cancel`](#method.finish_on_cancel).
    ///
    /// The key only deduplicates retries of one request, so it does not lock an account that several requests change.
    ///
    /// With several keys, the request also needs a transaction and a [`request`](Self::request). The result is stored
    /// under the first key, so every retry must list the same key first. Do not take the keys from a set.
    ///
    /// Without a database, the nodes store both the result and the in-doubt marker of a [point of no
    /// return](crate::Lease::point_of_no_return):
    ///
    /// - If too few nodes confirm a marker, the call gets `NoQuorum` and the manager withdraws the marker. It retries
    ///   the withdrawal until the marker expires, for up to 16,384 markers per node. If the process exits first, a
    ///   retry can get `InDoubt`.
    /// - After a result is [cleared](crate::LockManager::clear_result), the next one is kept at least as long as the
    ///   cleared one would have been, or for at least `fence_ttl` if there was nothing to clear.
    ///
    /// Requires the `remember` feature.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_runtime::{LockError, LockManager};
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
    /// # let locks = LockManager::in_memory();
    /// let pay = |cents: u64| {
    ///     let lock = locks.lock("pay:7:a1").ttl(Duration::from_secs(8));
    ///     let lock = lock.remember(Duration::from_hours(1)).request(&cents);
    ///     lock.run(move |_| async move { Ok::<_, LockError>(format!("paid {cents}")) })
    /// };
    /// assert!(pay(500).await??.is_fresh);
    /// assert!(!pay(500).await??.is_fresh);
    /// std::assert_matches!(pay(900).await, Err(LockError::Conflict { .. }));
    /// # Ok(()) }
    /// ```
    #[doc(alias("idempotency_key", "idempotency key", "idempotent", "deduplicate"))]
    pub fn remember(mut self, time: Duration) -> LockRequest<Remember> {
        self.options.remember = Some(Box::new(RememberOptions {
            ttl: time,
            ..RememberOptions::default()
        }));
        self.finish_on_cancel().typed()
    }
}

impl<C> LockRequest<Remember<C>> {
    /// Detects a key that is reused for a different request, in which case the later call returns
    /// [`LockError::Conflict`].
    ///
    /// Only a SHA-256 hash of `request` is stored, and hashes are compared only if both calls supply one. The hash
    /// ignores the order of a map and of the standard `HashSet` with its default hasher, so replace any other hash set with
    /// a `BTreeSet`. Adding a field changes the hash, unless `skip_serializing_if` omits it.
    ///
    /// `None`, `Some(None)` and `()` have the same hash, as do `Some(x)` and `x`. To distinguish a missing field from
    /// `null`, add `#[serde(skip_serializing_if = "Option::is_none")]`, or for a parameter, pass
    /// `(note.is_some(), &note)`. Either change alters the hash, so a retry of an earlier call can get `Conflict`.
    #[doc(alias = "fingerprint")]
    pub fn request(mut self, request: &(impl Serialize + ?Sized)) -> Self {
        if let Some(remember) = &mut self.options.remember {
            remember.request_hash = Some(request_hash::of(request));
        }
        self
    }
}

impl LockRequest<Remember> {
    /// Runs the closure in the caller's task, so that it can borrow. This is the attribute's `on_cancel = stop`.
    ///
    /// If the caller is dropped, the closure is cancelled partway through and the next call runs it again.
    pub fn stop_on_cancel(mut self) -> LockRequest<Remember<Stop>> {
        self.options.on_cancel = OnCancel::Stop;
        self.typed()
    }

    /// Returns the stored result if there is one. Otherwise, runs the closure in a task and stores its `Ok` value
    /// before returning.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if no stored result can be returned and the closure did not run or was cancelled. The
    /// closure's own error is in the inner `Result`.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
        T: Serialize + DeserializeOwned + Send + 'static,
        E: Send + 'static,
    {
        in_task(self, Nodes::NEW, body).await
    }
}

impl LockRequest<Remember<Stop>> {
    /// Returns the stored result if there is one. Otherwise, runs the closure in the caller's task and stores its `Ok`
    /// value before returning.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if no stored result can be returned and the closure did not run or was cancelled. The
    /// closure's own error is in the inner `Result`.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        T: Serialize + DeserializeOwned,
    {
        in_place(self, Nodes::NEW, body).await
    }
}

/// A request that keeps its result and in-doubt marker in a database. Created by [`LockRequest::database`].
///
/// Requires the `remember` feature.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
#[non_exhaustive]
pub struct DatabaseRequest<D, C = Finish> {
    request: LockRequest<Remember<C>>,
    database: D,
}

impl<C> LockRequest<Remember<C>> {
    /// Stores the result, and the in-doubt marker of a [point of no return](Lease::point_of_no_return), in `database`
    /// instead of Redis.
    ///
    /// The closure holds no connection while it runs. This is the attribute's `database` without `transaction`. Call it
    /// after all other options.
    pub fn database<D: SharedDatabase>(self, database: D) -> DatabaseRequest<D, C> {
        DatabaseRequest {
            request: self,
            database,
        }
    }
}

impl<D: SharedDatabase> DatabaseRequest<D> {
    /// Returns the stored result if there is one. Otherwise, runs the closure in a task and stores its `Ok` value
    /// before returning.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if no stored result can be returned and the closure did not run or was cancelled. The
    /// closure's own error is in the inner `Result`.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
        T: Serialize + DeserializeOwned + Send + 'static,
        E: Send + 'static,
    {
        in_task(self.request, results_in(&self.database), body).await
    }
}

impl<D: SharedDatabase> DatabaseRequest<D, Stop> {
    /// Returns the stored result if there is one. Otherwise, runs the closure in the caller's task and stores its `Ok`
    /// value before returning.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if no stored result can be returned and the closure did not run or was cancelled. The
    /// closure's own error is in the inner `Result`.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        T: Serialize + DeserializeOwned,
    {
        in_place(self.request, results_in(&self.database), body).await
    }
}

async fn in_task<S: Store, F, Fut, T, E>(
    request: LockRequest<Remember>,
    outcome: impl Outcome<Open = (S, ())>,
    body: F,
) -> Result<Result<Remembered<T>, E>, LockError>
where
    F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
    Fut: Future<Output = Result<T, E>> + Send + 'static,
    T: Serialize + DeserializeOwned + Send + 'static,
    E: Send + 'static,
{
    let (mut guard, codec) = (Guard::new(request), Result::<T, E>::codec());
    let store = match guard.begin(outcome, &codec).await? {
        Begun::Replayed(value) => return Ok(Ok(Remembered::replayed(value))),
        Begun::Open((store, ())) => store,
    };
    let body = async { body(running_lease()).await };
    let ran = guard.spawn(store, body, Result::is_ok, codec, JobResult::error_text);
    ran.await.map(Remembered::of)
}

async fn in_place<S: Store, Fut, T, E>(
    request: LockRequest<Remember<Stop>>,
    outcome: impl Outcome<Open = (S, ())>,
    body: impl FnOnce(Arc<Lease>) -> Fut,
) -> Result<Result<Remembered<T>, E>, LockError>
where
    Fut: Future<Output = Result<T, E>>,
    T: Serialize + DeserializeOwned,
{
    let (mut guard, codec) = (Guard::new(request), Result::<T, E>::codec());
    let store = match guard.begin(outcome, &codec).await? {
        Begun::Replayed(value) => return Ok(Ok(Remembered::replayed(value))),
        Begun::Open((store, ())) => store,
    };
    let body = async { body(running_lease()).await };
    let ran = guard.complete(store, body, Result::is_ok, codec);
    ran.await.map(Remembered::of)
}
