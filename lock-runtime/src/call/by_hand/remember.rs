//! `remember` without the attribute: the `Ok` value of a closure is stored, and later calls with the same key return it.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Finish;
use crate::call::outcome::codec::{Storable, fingerprint};
use crate::call::outcome::table::results_in;
use crate::call::outcome::{Begun, Nodes, Outcome, Ran, Store};
use crate::call::success::JobResult;
use crate::call::{Guard, running_lease};
use crate::database::SharedDatabase;
use crate::error::LockError;
use crate::lease::Lease;
use crate::manager::LockRequest;
use crate::options::Remembering;

/// A [`LockRequest`] whose result is stored. `C` is what happens if the caller is dropped: [`Finish`] or [`Stop`].
///
/// Needs the feature `remember`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Remember<C = Finish>(PhantomData<C>);

/// The closure of a [`Remember`] request is dropped with its caller.
///
/// Needs the feature `remember`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Stop;

/// The value of a call with [`remember`](LockRequest::remember).
///
/// Needs the feature `remember`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remembered<T> {
    /// The value, which all calls with this key share.
    pub value: T,
    /// The closure of this call has returned the value. Otherwise, it is a stored one.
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
    /// Stores an `Ok` value as JSON for this time. A later call with this key returns it, and its closure does not run.
    /// Errors are not stored. The closure runs as with [`finish_on_cancel`](Self::finish_on_cancel).
    ///
    /// Several keys need a transaction and a `request`. The first key gets the result, so each retry must begin with the same key. Do not take them from a set.
    ///
    /// Without a database, the nodes store the result and the mark of a [point of no return](crate::Lease::point_of_no_return):
    ///
    /// - If too few nodes confirm a mark, the call gets `NoQuorum`, and its manager takes the mark back. The manager repeats that until the mark
    ///   expires, for up to 16,384 marks on each node. If the process ends first, a retry can get `InDoubt`.
    /// - After a result was [cleared](crate::LockManager::clear_result), the next one lives at least as long as the cleared one would have.
    ///   If there was no result to clear, the next one lives for at least `fence_ttl`.
    ///
    /// Needs the feature `remember`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_runtime::{LockError, LockManager};
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
    /// # let locks = LockManager::in_memory();
    /// let pay = |cents: u64| {
    ///     let lock = locks.lock("pay:7:a1").ttl(Duration::from_secs(8));
    ///     let lock = lock.remember(Duration::from_secs(3600)).request(&cents);
    ///     lock.run(move |_| async move { Ok::<_, LockError>(format!("paid {cents}")) })
    /// };
    /// assert!(pay(500).await??.is_fresh);
    /// assert!(!pay(500).await??.is_fresh);
    /// assert!(matches!(pay(900).await, Err(LockError::Conflict { .. })));
    /// # Ok(()) }
    /// ```
    pub fn remember(mut self, time: Duration) -> LockRequest<Remember> {
        self.options.remember = Some(Box::new(Remembering {
            life: time,
            request_hash: None,
            template: None,
            key: None,
        }));
        self.finish_on_cancel().typed()
    }
}

impl<C> LockRequest<Remember<C>> {
    /// A call with this key and another request gets [`LockError::Conflict`]. Only a SHA-256 of the request is stored. The
    /// order of a map does not matter, but the order of a set does: use a `BTreeSet`.
    ///
    /// Requests are only compared if both calls have one. A new field changes the hash, unless `skip_serializing_if` omits it.
    ///
    /// `None`, `Some(None)` and `()` have the same hash, and so do `Some(x)` and `x`. To tell a missing field from `null`, give it
    /// `#[serde(skip_serializing_if = "Option::is_none")]`. For a parameter, pass `(note.is_some(), &note)`. Both change
    /// the hash, so a retry of an earlier call can get `Conflict`.
    pub fn request(mut self, request: &(impl Serialize + ?Sized)) -> Self {
        if let Some(remember) = &mut self.options.remember {
            remember.request_hash = Some(fingerprint(request));
        }
        self
    }
}

impl LockRequest<Remember> {
    /// The closure runs in the task of its caller, so it can borrow. If the caller is dropped, the closure stops halfway,
    /// and the next call runs it again. This is `on_cancel = stop` of the attribute.
    pub fn stop_on_cancel(mut self) -> LockRequest<Remember<Stop>> {
        self.options.finishes = false;
        self.typed()
    }

    /// Returns the stored value. If there is none, runs the closure in a task, and returns when its value is stored.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if there is no value, and the closure did not run or was stopped.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
        T: Serialize + DeserializeOwned + Send + 'static,
        E: Send + 'static,
    {
        in_task(self, Nodes, body).await
    }
}

impl LockRequest<Remember<Stop>> {
    /// Returns the stored value. If there is none, runs the closure, and returns when its value is stored.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if there is no value, and the closure did not run or was stopped.
    pub async fn run<F, Fut, T, E>(self, body: F) -> Result<Result<Remembered<T>, E>, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        T: Serialize + DeserializeOwned,
    {
        in_place(self, Nodes, body).await
    }
}

/// A request whose result and mark are in a database. Created by [`LockRequest::database`].
///
/// Needs the feature `remember`.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
#[non_exhaustive]
pub struct DatabaseRequest<D, C = Finish> {
    request: LockRequest<Remember<C>>,
    database: D,
}

impl<C> LockRequest<Remember<C>> {
    /// Stores the result, and the mark of a [point of no return](Lease::point_of_no_return), in the table of this pool. The closure holds no
    /// connection. This is `database` without `transaction` of the attribute. Call it after all other settings.
    pub fn database<D: SharedDatabase>(self, database: D) -> DatabaseRequest<D, C> {
        DatabaseRequest {
            request: self,
            database,
        }
    }
}

impl<D: SharedDatabase> DatabaseRequest<D> {
    /// Returns the stored value. If there is none, runs the closure in a task, and returns when its value is stored.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if there is no value, and the closure did not run or was stopped.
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
    /// Returns the stored value. If there is none, runs the closure, and returns when its value is stored.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if there is no value, and the closure did not run or was stopped.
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
