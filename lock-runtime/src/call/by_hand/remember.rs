//! `remember`: the `Ok` value of a function is stored, and later calls with the same key return it.

use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::call::fallback::error_text;
use crate::call::outcome::codec::{Codec, Storable, Written, fingerprint};
use crate::call::{Finish, Guard, running_lease};
use crate::error::{LockError, Redacted};
use crate::lease::Lease;
use crate::lease::result::FreshResult;
use crate::manager::LockRequest;
use crate::node::{Content, Kept, Kind};
use crate::options::{LockOptions, Remembering};
use crate::quorum::NotAcquired;
use crate::telemetry::{CALL_LINES, ResultOutcome, SETTING_LINES};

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
    /// The same for all calls with this key.
    pub value: T,
    /// The closure of this call has returned the value. Otherwise, it is a stored one.
    pub is_fresh: bool,
}

/// The outer error is from the lock, and the inner one from the function.
type Outcome<T, E> = Result<Result<Remembered<T>, E>, LockError>;

impl<T> Remembered<T> {
    pub(crate) fn fresh(value: T) -> Self {
        Self {
            value,
            is_fresh: true,
        }
    }

    pub(crate) fn stored(value: T) -> Self {
        Self {
            value,
            is_fresh: false,
        }
    }

    /// For the attribute, which returns the value alone.
    #[doc(hidden)]
    pub fn plain<E>(outcome: Outcome<T, E>) -> Result<Result<T, E>, LockError> {
        Self::replayed(outcome, |value| value)
    }

    /// The same with `on_replay`.
    #[doc(hidden)]
    pub fn replayed<E>(
        outcome: Outcome<T, E>,
        on_replay: impl FnOnce(T) -> T,
    ) -> Result<Result<T, E>, LockError> {
        Ok(
            outcome?
                .map(|Self { value, is_fresh }| if is_fresh { value } else { on_replay(value) }),
        )
    }
}

impl LockRequest {
    /// Stores an `Ok` value as JSON for this time. A later call with this key returns it, and its closure does not run.
    /// Errors are not stored. The closure runs as with [`finish_on_cancel`](Self::finish_on_cancel).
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
        }));
        self.finish_on_cancel().typed()
    }
}

impl<C> LockRequest<Remember<C>> {
    /// The same key with another request gives [`LockError::Conflict`]. Only a SHA-256 of the request is stored. The
    /// order of a map does not matter, but the order of a set does: use a `BTreeSet`.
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
        let (mut guard, codec) = (Guard::new(self), Result::<T, E>::codec());
        if let Some(value) = guard.recall(&codec).await? {
            return Ok(Ok(Remembered::stored(value)));
        }
        guard
            .spawn_and_store(async { body(running_lease()).await }, codec, error_text)
            .await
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
        let (mut guard, codec) = (Guard::new(self), Result::<T, E>::codec());
        if let Some(value) = guard.recall(&codec).await? {
            return Ok(Ok(Remembered::stored(value)));
        }
        guard
            .run_and_store(async { body(running_lease()).await }, codec)
            .await
    }
}

#[doc(hidden)]
impl Guard {
    /// Returns the stored value, or acquires the lock.
    pub async fn recall<W, T: Serialize + DeserializeOwned>(
        &mut self,
        codec: &Codec<W, T>,
    ) -> Result<Option<W>, LockError> {
        let Err(not_acquired) = self.acquire_or(|error, _| error).await else {
            return Ok(None);
        };
        let options = &self.request.options;
        let stored = match not_acquired {
            NotAcquired::Done(Kept::Result(result)) => read(options, &result.content, codec),
            other => Err(other.into_error(&options.first_key())),
        };
        self.count(stored.as_ref().err());
        stored.map(Some)
    }

    /// Does the same as [`run_and_store`](Self::run_and_store) in a task.
    pub fn spawn_and_store<W, T, E>(
        self,
        body: impl Future<Output = Result<W, E>> + Send + 'static,
        codec: Codec<W, T>,
        error_text: fn(&E) -> String,
    ) -> impl Future<Output = Outcome<W, E>> + Send
    where
        W: Send + 'static,
        T: Serialize + DeserializeOwned + 'static,
        E: Send + 'static,
    {
        self.in_task(
            |guard| guard.run_and_store(body, codec),
            Result::is_ok,
            move |result| result.as_ref().err().map(error_text),
        )
    }

    /// Runs the body, and releases the lock with its value. The release is queued in the same poll in which the body has
    /// ended, so that no cancellation can come in between.
    pub async fn run_and_store<W, T: Serialize + DeserializeOwned, E>(
        mut self,
        body: impl Future<Output = Result<W, E>>,
        codec: Codec<W, T>,
    ) -> Outcome<W, E> {
        let outcome = {
            let body = pin!(body);
            self.run(body).await
        };
        let limit = self.held().inner().quorum.reserved_memory.max_result_size;
        let json = outcome
            .iter()
            .flatten()
            .next()
            .map(|value| codec.write(value, limit));
        if let Some(json) = json {
            let other = self.release_with(json);
            // Our own value is better than an error, because the body has run.
            if let Ok(other) = other.await
                && let Ok(value) = read(&self.request.options, &other, &codec)
            {
                return Ok(Ok(Remembered::stored(value)));
            }
        } else {
            self.finish().await;
        }
        outcome.map(|result| result.map(Remembered::fresh))
    }

    fn release_with(
        &mut self,
        written: Result<Written, String>,
    ) -> oneshot::Receiver<Arc<Content>> {
        let options = &self.request.options;
        let is_changed = written.as_ref().is_ok_and(|written| written.is_changed);
        let json = written.map(|written| written.json);
        let reason = json.as_ref().err().cloned();
        let content = Arc::new(Content {
            kind: if json.is_ok() {
                Kind::Value
            } else {
                Kind::NoValue
            },
            request_hash: request(options).map(Box::from),
            payload: json.unwrap_or_else(String::into_bytes).into(),
        });
        let life = options
            .remember
            .as_ref()
            .map_or(Duration::ZERO, |remember| remember.life);
        self.held().inner().succeed();
        let (caller, other) = oneshot::channel();
        let result = FreshResult {
            content,
            life,
            caller,
        };
        self.held()
            .inner()
            .release_with(Box::new(|lease, permit, grant, is_held| {
                result.store(lease, permit, grant, is_held);
            }));
        self.lease = None;
        if let Some(reason) = reason
            && let Some(left_out) = CALL_LINES.may_log(options.name, "no value")
        {
            tracing::error!(name = options.name, reason, left_out, "result not stored");
        }
        if is_changed {
            warn_of_change(options.name);
        }
        other
    }

    /// Counts a call whose body does not run.
    pub(crate) fn count(&self, error: Option<&LockError>) {
        let outcome = match error {
            None => ResultOutcome::Replayed,
            Some(LockError::Conflict { .. }) => ResultOutcome::Conflict,
            Some(LockError::Unreadable { .. }) => ResultOutcome::Unreadable,
            Some(LockError::NodesFull { .. }) => ResultOutcome::Full,
            Some(_) => return,
        };
        if let Ok(manager) = self.request.find_manager() {
            manager.meters.of(self.request.options.name).result(outcome);
        }
    }
}

pub(crate) fn warn_of_change(name: &'static str) {
    if SETTING_LINES.may_log(name, "changed").is_some() {
        tracing::warn!(
            name,
            "a result changes when it is read from JSON, so a retry gets another value; give each enum a tag"
        );
    }
}

pub(crate) fn request(options: &LockOptions) -> Option<&[u8]> {
    options
        .remember
        .as_ref()?
        .request_hash
        .as_ref()?
        .as_deref()
        .ok()
}

/// The stored value. Requests are only compared if both calls have one, so a rollout can add `request`.
pub(crate) fn read<W, T: Serialize + DeserializeOwned>(
    options: &LockOptions,
    content: &Content,
    codec: &Codec<W, T>,
) -> Result<W, LockError> {
    let (name, key) = (options.name, options.first_key());
    if request(options)
        .zip(content.request_hash.as_deref())
        .is_some_and(|(own, stored)| own != stored)
    {
        return Err(LockError::Conflict { key });
    }
    let value = match content.kind {
        Kind::Value => codec.read(&content.payload).map_err(|error| {
            format!("{error}; make the type read old results, for example with `#[serde(default)]`")
        }),
        Kind::NoValue | Kind::Cleared => Err(format!(
            "its value was not stored: {}",
            String::from_utf8_lossy(&content.payload)
        )),
    };
    value.map_err(|reason| {
        let error = LockError::Unreadable {
            key,
            reason: format!("the function has succeeded before, but {reason}").into(),
        };
        if let Some(left_out) = CALL_LINES.may_log(name, "unreadable") {
            tracing::error!(name, error = %Redacted(&error), left_out, "lock refused");
        }
        error
    })
}
