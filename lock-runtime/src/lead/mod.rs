//! Leader election: runs a task on one service replica while the others stand by.

mod restart;

use std::borrow::Borrow;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::time::sleep;

use crate::acquire::TAKEOVER_TIME;
use crate::context::Origin;
use crate::error::LockError;
use crate::jobs::AsyncMethod;
use crate::key::LockKey;
use crate::lease::Lease;
use crate::manager::{LockManager, LockRequest};
use crate::options::Role;
use crate::telemetry::{CallMetrics, log};
use crate::util::time::Backoff;

pub use restart::{Restartable, RestartingLead};

/// The minimum and maximum backoff during an outage or overload, and after a lost lock. After a loss, the delay is at
/// least [`TAKEOVER_TIME`].
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

impl LockManager {
    /// Creates a request for leader election, which runs a task such as a consumer on one replica at a time.
    ///
    /// Run the request on every replica. The one that acquires the lock becomes the leader, and the others stand by to take
    /// over.
    ///
    /// Redis does not notify a manager of its own release, so a standby that shares the leader's manager can need up to a
    /// second to take over. The same applies to [`repeat`](Self::repeat).
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn index(_fence: u64) {}
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), lock_runtime::LockError> {
    /// # let locks = lock_runtime::LockManager::in_memory();
    /// let leader = locks
    ///     .lead("indexer")
    ///     .name("indexer")
    ///     .ttl(Duration::from_secs(15))
    ///     .restart();
    /// leader
    ///     .run(|term| async move { index(term.fence()).await })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "leader election")]
    pub fn lead(&self, key: impl Into<LockKey>) -> Lead {
        let mut request = self.lock(key).name("leader").fenced(true);
        request.options.role = Role::Leader;
        Lead {
            locks: self.clone(),
            request,
            is_graceful: false,
        }
    }
}

/// A request to take part in a leader election, created by [`LockManager::lead`].
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is run"]
pub struct Lead {
    locks: LockManager,
    request: LockRequest,
    is_graceful: bool,
}

impl Lead {
    /// Sets the lock's TTL, which is how long a failover can take if the leader dies.
    ///
    /// The default is 30 seconds, or `max_ttl` if that is shorter.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request = self.request.ttl(ttl);
        self
    }

    /// Sets the [name](LockRequest::name) used in logs and metrics. The default is `leader`.
    pub fn name(mut self, name: &'static str) -> Self {
        self.request = self.request.name(name);
        self
    }

    /// Lets the task keep running during a shutdown's grace period, instead of cancelling it immediately.
    ///
    /// The task should watch [`Term::shutting_down`], finish its current work and return.
    pub fn graceful(mut self) -> Self {
        self.is_graceful = true;
        self
    }

    /// Waits to become the leader, even through outages, and then runs the task inside [`scope`](LockManager::scope).
    ///
    /// If the lock is lost, the task is cancelled. This replica waits for at least 300 ms, so that another one can take
    /// over, and then stands by for a new term. Anything that the task has spawned is **not** cancelled.
    ///
    /// If the task returns or panics, the lock is released and the value or panic is passed to the caller. This replica then
    /// leaves the election. To stay in it after a failure, use [`restart`](Self::restart).
    ///
    /// # Errors
    ///
    /// Returns [`LockError::ShuttingDown`] when a shutdown starts, which cancels the task at its next `.await` unless it is
    /// [`graceful`](Self::graceful). Any other error means that the settings are invalid.
    pub async fn run<F, Fut>(self, task: F) -> Result<Fut::Output, LockError>
    where
        F: FnMut(Term) -> Fut,
        Fut: Future,
    {
        match AssertUnwindSafe(self.campaign(task)).catch_unwind().await {
            Ok(ended) => ended.inspect(|_| self.log_end("returned")),
            Err(panic) => {
                self.log_end("panicked");
                resume_unwind(panic)
            }
        }
    }

    /// Like [`run`](Self::run), for a method that takes `&self` and a [`Term`]. `value` can be the receiver or an `Arc` of it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_runtime::{LockManager, Term};
    /// struct Outbox;
    ///
    /// impl Outbox {
    ///     async fn relay(&self, term: Term) -> std::io::Result<()> {
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// # let (locks, outbox) = (LockManager::in_memory(), Outbox);
    /// let leader = locks
    ///     .lead("outbox")
    ///     .name("outbox")
    ///     .ttl(Duration::from_secs(15));
    /// tokio::spawn(leader.restart().run_with(outbox, Outbox::relay));
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run).
    #[expect(clippy::manual_async_fn, reason = "the signature promises `Send`")]
    pub fn run_with<S, T, M, R>(
        self,
        value: S,
        method: M,
    ) -> impl Future<Output = Result<R, LockError>> + Send
    where
        S: Borrow<T> + Send + Sync,
        T: ?Sized + 'static,
        M: for<'a> AsyncMethod<'a, T, (Term,), R> + Send + Sync,
        R: Send,
    {
        async move {
            self.run(|term| method.call_on(value.borrow(), (term,)))
                .await
        }
    }

    /// Takes part in the election and starts the task in each term that this replica wins, until the task returns, a
    /// shutdown starts or a permanent error occurs.
    async fn campaign<F, Fut>(&self, mut task: F) -> Result<Fut::Output, LockError>
    where
        F: FnMut(Term) -> Fut,
        Fut: Future,
    {
        let manager = &self.locks.inner;
        let acquirer = &manager.acquirer;
        let key = self.request.options.first_key();
        let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        while manager.context.lifecycle.is_open() {
            self.metrics().init_leader_series();
            let term = self
                .request
                .clone()
                .run(|lease| self.serve(task(Term(lease))));
            let error = match self.locks.scope(term).await {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => break,
                Err(error) => error,
            };
            match error {
                LockError::Busy { .. } => {
                    let plan = self.request.options.validate(&manager.context)?;
                    acquirer.idle(acquirer.until_free(&plan.policy())).await?;
                }
                LockError::Lost { .. } | LockError::CommitUnknown { .. } => {
                    // This process may have caused the loss, so wait long enough for a standby to take over.
                    let wait = async { sleep(backoff.next().max(TAKEOVER_TIME)).await };
                    acquirer.idle(wait).await?;
                }
                LockError::NoQuorum { .. } | LockError::Overloaded { .. } => {
                    acquirer.idle(async { sleep(backoff.next()).await }).await?;
                }
                error => return Err(error),
            }
        }
        Err(LockError::shutting_down(&key))
    }

    /// Runs the task for one term. Returns `None` if a shutdown cancels it.
    async fn serve<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        log!(
            info,
            name = self.request.options.name,
            "this process is the leader"
        );
        let _leading = self.metrics().begin_term();
        if self.is_graceful {
            return Some(task.await);
        }
        let lifecycle = &self.locks.inner.context.lifecycle;
        let shutdown = lifecycle.wait_until_closed(Origin::New);
        match select(pin!(shutdown), pin!(task)).await {
            Either::Left(_) => None,
            Either::Right((value, _)) => Some(value),
        }
    }

    fn metrics(&self) -> CallMetrics {
        self.locks.inner.meters.of(self.request.options.name)
    }

    /// Warns that the leader's task has ended, except during a shutdown, when that is expected.
    fn log_end(&self, outcome: &'static str) {
        if self.locks.inner.context.lifecycle.is_open() {
            log!(
                warn,
                name = self.request.options.name,
                outcome,
                "the task of the leader has ended, so this process no longer stands by"
            );
        }
    }
}

/// One uninterrupted period in which this process is the leader.
#[derive(Clone, Debug)]
pub struct Term(Arc<Lease>);

impl Term {
    /// Returns the [fencing token](Lease::fence), which increases with each term.
    #[must_use]
    pub fn fence(&self) -> u64 {
        // `lead` always requests a token.
        self.0.fence().unwrap_or(0)
    }

    /// Returns the lease on this term's lock.
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.0
    }

    /// Waits until a shutdown starts. This method is cancel safe.
    pub async fn shutting_down(&self) {
        self.0.shutting_down().await;
    }
}
