//! Keeps a replica in the leader election after its task has failed.

use std::borrow::Borrow;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::sleep;

use super::{Lead, Term};
use crate::error::{LockError, panic_text, without_keys};
use crate::jobs::AsyncMethod;
use crate::jobs::announce::Announcer;
use crate::telemetry::log_or_print;
use crate::util::time::now;

/// The backoff after the first failure. It is long enough for a standby to notice the release and win the next term.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);

/// The maximum backoff, chosen so that a task recovers within ten seconds once the cause of its failures is gone.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// How much time must pass without a failure before the backoff resets.
const BACKOFF_RESET_TIME: Duration = Duration::from_mins(1);

impl Lead {
    /// Keeps this replica in the election when its task returns `Err` or panics.
    ///
    /// The replica logs the error, releases the lock, and waits so that another one can take over. Then it stands by again.
    /// That wait starts at 500 ms, doubles with each failure up to five seconds, and resets after a minute without one.
    ///
    /// After a minute, such a leader is also announced, so that [`list`](crate::LockManager::list) shows it even if no replica leads.
    pub fn restart(self) -> RestartingLead {
        RestartingLead(self)
    }
}

/// A leader election request that restarts its task after a failure, created by [`Lead::restart`].
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
#[non_exhaustive]
pub struct RestartingLead(Lead);

impl RestartingLead {
    /// See [`Lead::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// See [`Lead::name`].
    pub fn name(self, name: &'static str) -> Self {
        Self(self.0.name(name))
    }

    /// See [`Lead::graceful`].
    pub fn graceful(self) -> Self {
        Self(self.0.graceful())
    }

    /// Like [`Lead::run`], but restarts the task until it succeeds, and returns its unwrapped `Ok` value.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Lead::run`]. A shutdown also interrupts the wait after a failure.
    pub async fn run<F, Fut, T>(self, mut task: F) -> Result<T, LockError>
    where
        F: FnMut(Term) -> Fut,
        Fut: Future<Output: Restartable<Value = T>>,
    {
        let (quorum, options) = (&self.0.locks.inner.quorum, &self.0.request.options);
        let _announcer = Announcer::of_leader(quorum, options.first_key(), options.name);
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let began = now();
            if let Some(value) = self
                .0
                .campaign(|term| self.attempt(&mut task, term))
                .await?
            {
                self.0.log_end("returned");
                return Ok(value);
            }
            if now().saturating_duration_since(began) >= BACKOFF_RESET_TIME {
                backoff = INITIAL_BACKOFF;
            }
            let acquirer = &self.0.locks.inner.acquirer;
            acquirer.idle(async move { sleep(backoff).await }).await?;
            backoff = backoff.saturating_mul(2).min(MAX_BACKOFF);
        }
    }

    /// Like [`run`](Self::run), for a `&self` method. See [`Lead::run_with`] for an example.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run).
    #[expect(clippy::manual_async_fn, reason = "the signature promises `Send`")]
    pub fn run_with<S, T, M, R>(
        self,
        value: S,
        method: M,
    ) -> impl Future<Output = Result<R::Value, LockError>> + Send
    where
        S: Borrow<T> + Send + Sync,
        T: ?Sized + 'static,
        M: for<'a> AsyncMethod<'a, T, (Term,), R> + Send + Sync,
        R: Restartable<Value: Send>,
    {
        async move {
            self.run(|term| method.call_on(value.borrow(), (term,)))
                .await
        }
    }

    /// Runs the task once, and returns `None` if it fails or panics. The failure is logged before the release, because
    /// a shutdown waits only for the release.
    fn attempt<'a, F, Fut, T>(
        &'a self,
        task: &mut F,
        term: Term,
    ) -> impl Future<Output = Option<T>> + use<'a, F, Fut, T>
    where
        F: FnMut(Term) -> Fut,
        Fut: Future<Output: Restartable<Value = T>>,
    {
        let task = catch_unwind(AssertUnwindSafe(|| task(term)));
        async move {
            let ended = match task {
                Ok(task) => {
                    let task = AssertUnwindSafe(async { task.await.into_result() });
                    task.catch_unwind().await
                }
                Err(panic) => Err(panic),
            };
            let ended = ended.unwrap_or_else(|panic| Err(panic_text(&*panic)));
            ended.map_err(|error| self.log_failure(&error)).ok()
        }
    }

    fn log_failure(&self, error: &str) {
        let options = &self.0.request.options;
        let name = options.name;
        let error = without_keys(error, &options.keys);
        log_or_print!(
            error,
            name,
            error,
            "the task of the leader failed, restarting"
        );
        self.0.metrics().leader_failed();
    }
}

/// A return type for a task with [`restart`](Lead::restart): `()`, `!`, or `Result<T, E>` where `E: Debug`.
#[diagnostic::on_unimplemented(
    message = "`restart` cannot log the failure of a task that returns `{Self}`",
    note = "return `()`, or `Result<_, E>` where `E: Debug`"
)]
pub trait Restartable {
    /// The value that a successful task produces.
    type Value;

    /// Converts the task's output into its success value.
    ///
    /// # Errors
    ///
    /// Returns the message to log if the task failed.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Restartable for () {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl Restartable for ! {
    type Value = Self;

    fn into_result(self) -> Result<Self, String> {
        match self {}
    }
}

impl<T, E: Debug> Restartable for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}
