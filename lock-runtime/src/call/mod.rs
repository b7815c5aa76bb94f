//! The steps of a call, shared by the attribute and the builder API. This file defines their order:
//!
//! 1. [Start](start): check the options and acquire the lock. The nodes may instead report that the work is already done.
//! 2. Check with the [`Outcome`] whether the work is already done. During a [database outage](database_outage), first
//!    wait for the database without the lock.
//! 3. Run the [body], in a separate [task] if necessary.
//! 4. Save a successful result in the [`Store`].
//! 5. [Report](report) how the call ended, and release the lock.

#[cfg(feature = "macros")]
mod abandoned;
mod body;
mod database_outage;
mod dropped;
#[cfg(feature = "macros")]
pub(crate) mod handler;
pub(crate) mod outcome;
mod replay_log;
pub(crate) mod report;
mod shared_keys;
mod start;
mod task;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, join};
use futures_util::{FutureExt, TryFutureExt};
use tokio::runtime::Handle;

use crate::error::LockError;
use crate::jobs;
use crate::lease::current::Running;
use crate::lease::{Chosen, FreshResult, Lease, job_run, nesting, no_return};
use crate::manager::LockRequest;
use crate::node::Content;
use crate::telemetry::CallSpan;

use body::{LeaseShare, Run};
use database_outage::PoolMonitor;
use outcome::{Begun, Encode, Json, Nodes, NotRun, Outcome, Ran, Replay, Store, Success};

pub use body::{assert_held, running_lease};

/// Holds a body's result while the lock is being released. If the result is not `Send`, the compiler error names this
/// type.
#[derive(Debug)]
pub struct KeptUntilReleased<T>(pub T);

/// Wraps the future returned by a guarded function that is not `async`. This makes an early `return`, which would
/// bypass the lock, a type error that names this type.
#[derive(Debug)]
pub struct GuardedFuture<F>(pub F);

/// The state of one call, created by the attribute or by a `run` method of the builder API.
///
/// The guard is declared before the body, so it outlives the body. However the body ends, it and the parameters are
/// dropped before the lock is released.
#[derive(Debug)]
pub struct Guard {
    /// Keeps the lease marked as running while a cancelled call drops its body. This is the first field, so it is
    /// dropped before the lease.
    cancelled: Option<Running>,
    request: LockRequest,
    lease: Option<LeaseShare>,
    /// The leases of the enclosing guarded functions, if the body or its commit runs in a separate task.
    #[allow(
        clippy::box_collection,
        reason = "each guarded future contains this field, so it is one word"
    )]
    enclosing: Option<Box<Vec<LeaseShare>>>,
    span: CallSpan,
}

/// A future that is boxed so that it is compiled once, in this crate. An `async fn` would be compiled again in every
/// crate with a guarded function.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// How a body has ended.
enum Ended {
    Succeeded(Option<Json>),
    Failed,
    /// The body was cancelled or must not commit, because a lock was lost. One of its database statements may still be
    /// running, so the call does not wait for a rollback.
    Stopped,
}

#[doc(hidden)]
impl Guard {
    #[must_use]
    pub fn new<R>(request: LockRequest<R>) -> Self {
        Self {
            cancelled: None,
            request: request.typed(),
            lease: None,
            enclosing: None,
            span: CallSpan::default(),
        }
    }

    /// Acquires the lock and checks whether the work is already done (steps 1 and 2). The body is created afterwards,
    /// so that `on_busy` can use the parameters.
    ///
    /// The explicit `Send` bound saves the compiler from inspecting the future's inner types for each caller, which
    /// would exhaust the `recursion_limit` of the user's crate.
    pub fn begin<'a, O: Outcome + 'a, R: Replay>(
        &'a mut self,
        outcome: O,
        replay: &'a R,
    ) -> impl Future<Output = Result<Begun<O::Open, R::Value>, LockError>> + Send + 'a {
        Box::pin(self.acquire_and_find(outcome, replay))
    }

    async fn acquire_and_find<O: Outcome, R: Replay>(
        &mut self,
        outcome: O,
        replay: &R,
    ) -> Result<Begun<O::Open, R::Value>, LockError> {
        self.request.options.storage = O::STORAGE;
        if let Some(remember) = &mut self.request.options.remember {
            remember.decline_prefix = replay.decline_prefix();
        }
        self.span = CallSpan::open(self.request.options.name, &self.request.options.keys);
        let mut wait = report::Wait::default();
        let not_run = 'not_run: {
            {
                let acquiring = pin!(start::lease(&self.request, &mut wait));
                let lease = self.span.around(acquiring).await;
                match lease.and_then(|lease| Ok(LeaseShare::new(lease)?)) {
                    Ok(lease) => self.lease = Some(lease),
                    Err(error) => break 'not_run NotRun::new(error, &self.request.options),
                }
            }
            let mut monitor = PoolMonitor::of(&self.request, &outcome);
            if let Some(monitor) = &mut monitor {
                if monitor.needs_probe(&self.lease().inner().plan) {
                    let waiting = Box::pin(self.wait_for_database(&outcome, monitor, &mut wait));
                    if let Err(not_run) = waiting.await {
                        break 'not_run not_run;
                    }
                }
                monitor.start_request();
            }
            let found = outcome.find(&self.request, self.lease().inner()).await;
            if let Some(monitor) = monitor {
                monitor.end_request(found.as_ref().err());
            }
            match found {
                Ok(open) => {
                    self.report_start(wait, None);
                    return Ok(Begun::Open(open));
                }
                Err(NotRun::Error(error)) if error.is_busy() => {
                    NotRun::Error(self.add_earlier_wait(error))
                }
                Err(not_run) => not_run,
            }
        };
        self.report_start(wait, Some(&not_run));
        let replayed = self.finish_without_body(not_run, replay).await;
        replayed.map(Begun::Replayed)
    }

    /// Releases the lock of a call whose body does not run, and returns the stored result or the error.
    async fn finish_without_body<R: Replay>(
        &mut self,
        not_run: NotRun,
        replay: &R,
    ) -> Result<R::Value, LockError> {
        if self.lease.is_some() {
            if not_run.is_done() {
                // The database shows the work as done. For a job, the release writes a last-run record to the nodes, so
                // the next call can skip the job without a query.
                self.record_success(None);
            }
            // With a stored result, also delete any in-doubt marker in Redis. The first call's process may have died
            // between committing and deleting it.
            Box::pin(self.release(matches!(not_run, NotRun::Stored(_)))).await;
        }
        let options = &self.request.options;
        let (name, hash) = (options.name, options.request_hash());
        let replayed = match not_run {
            NotRun::Stored(content) => replay.read(name, options.first_key(), hash, &content),
            NotRun::Error(error) => Err(error),
        };
        self.report_replay(replayed.as_ref().err());
        replayed
    }

    /// Adds the wait for the lock to the error for a busy row. With `redis = optional`, the lease has only the rest of
    /// `wait`.
    fn add_earlier_wait(&self, busy: LockError) -> LockError {
        let whole = self.request.options.wait.unwrap_or_default();
        let left = self.lease().inner().plan.lock.wait.unwrap_or_default();
        let elapsed = busy.elapsed().saturating_add(whole.saturating_sub(left));
        busy.with_elapsed(elapsed)
    }

    /// Runs the body (step 3). This does not release the lock, because the body and the parameters must be dropped
    /// first.
    pub fn run<'a, F: Future>(&'a mut self, body: Pin<&'a mut F>) -> Run<'a, F> {
        Run {
            guard: self,
            body: Some(body),
        }
    }

    /// Runs [`complete`](Self::complete) in a task. Once started, the task continues even if the returned future is
    /// dropped.
    ///
    /// The output is a type parameter here, in `complete` and in `Handler::run`, because the generated closures resolve
    /// methods on it. The next trait solver would type-check them before it has normalized `F::Output`.
    pub fn spawn<S: Store, F, T, V>(
        self,
        store: S,
        body: F,
        is_success: fn(&T) -> bool,
        value: V,
        error_text: fn(&T) -> Option<String>,
    ) -> impl Future<Output = Result<Ran<T>, LockError>> + Send
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
        V: Encode<T> + Send + 'static,
    {
        let text = move |output: &_| error_text(output).unwrap_or_else(|| "unknown".into());
        let work = move |guard: Self| guard.complete(store, body, is_success, value);
        let failure = move |ran: &Ran<_>| (!is_success(&ran.output)).then(|| text(&ran.output));
        Box::pin(self.in_task(work, failure))
    }

    /// Runs the body, stores its result and releases the lock (steps 3 to 5). Storing starts in the same poll that
    /// completes the body, so the call cannot be cancelled between the two.
    pub async fn complete<S: Store, F: Future<Output = T>, T, V: Encode<T>>(
        mut self,
        store: S,
        body: F,
        is_success: fn(&T) -> bool,
        value: V,
    ) -> Result<Ran<T>, LockError> {
        let mut output = {
            let body = pin!(body);
            self.run(body).await
        };
        let lease = self.lease().shared();
        let has_failed = output.is_ok() && !self.judge(&mut output, is_success);
        let ended = match &output {
            _ if has_failed => Ended::Failed,
            Ok(succeeded) if !S::COMMITS => Ended::Succeeded(value.write(succeeded, &lease)),
            Ok(succeeded) => match nesting::begin_commit(&lease, S::ROLLS_BACK) {
                Ok(()) => Ended::Succeeded(value.write(succeeded, &lease)),
                Err((lock, end)) => {
                    output = Err(self.report_stop(lock, end));
                    Ended::Stopped
                }
            },
            Err(_) => Ended::Stopped,
        };
        let chosen = self.end_shielded(store, ended).await?;
        // If another run's result was stored instead but is unreadable, return this body's value rather than an error.
        let other = chosen.and_then(|chosen| value.output(&lease.plan, &chosen));
        Ok(Ran {
            is_fresh: other.is_none(),
            output: other.map_or(output, Ok)?,
        })
    }

    /// Runs [`end`](Self::end), shielding a commit from cancellation. Neither a client disconnect nor the loss of an
    /// enclosing lock may interrupt a commit, so it runs in a task if there is a tokio runtime. See
    /// [`begin`](Self::begin) for why the `Send` bound is explicit.
    fn end_shielded<S: Store>(
        self,
        store: S,
        ended: Ended,
    ) -> impl Future<Output = Result<Option<Arc<Content>>, LockError>> + Send {
        let commits = S::COMMITS && matches!(ended, Ended::Succeeded(_));
        if commits && !self.finishes() && Handle::try_current().is_ok() {
            let work = |guard: Self| guard.end(store, ended);
            Either::Left(Box::pin(self.in_task(work, |_| None)))
        } else {
            Either::Right(Box::pin(self.end(store, ended)))
        }
    }

    /// Stores a success or rolls back, and releases the lock (steps 4 and 5). Returns another run's result if it was
    /// stored instead of this run's.
    async fn end<S: Store>(
        mut self,
        store: S,
        ended: Ended,
    ) -> Result<Option<Arc<Content>>, LockError> {
        let lease = self.lease().inner();
        let is_success = matches!(ended, Ended::Succeeded(_));
        let has_returned = !matches!(ended, Ended::Stopped);
        let mut stored = match ended {
            Ended::Succeeded(json) => store.store(lease, json).await,
            Ended::Failed => {
                store.undo(lease).await;
                Ok(Success::ForNodes(None))
            }
            Ended::Stopped => {
                drop(store);
                Ok(Success::ForNodes(None))
            }
        };
        if has_returned {
            self.report_end(is_success, stored.as_ref());
        }
        // Without a commit, the in-doubt marker stays until the nodes have confirmed the result.
        let deletes_marks =
            matches!(stored, Ok(Success::Committed)) && lease.no_return.has_requested_mark();
        let mut chosen = None;
        match &mut stored {
            Ok(Success::ForNodes(_)) if !is_success => self.record_failure(),
            Ok(Success::ForNodes(result)) => chosen = self.record_success(result.take()),
            Ok(Success::Committed | Success::Superseded(_) | Success::Unconfirmed) => {
                self.record_success(None);
            }
            Err(_) => {}
        }
        self.release(deletes_marks).await;
        match (stored?, chosen) {
            (Success::Superseded(first), _) => Ok(Some(first.into())),
            (_, Some(chosen)) => Ok(chosen.await.ok()),
            (_, None) => Ok(None),
        }
    }

    /// Records in the lease what its release must store on the nodes, and reports the end of a job. With a `result`,
    /// returns a receiver that gets another run's result if the nodes keep that one instead.
    fn record_success(&self, result: Option<Content>) -> Option<Chosen> {
        let lease = self.lease().inner();
        if !job_run::may_have_left_work(lease) {
            lease.ending.succeed();
        }
        let (result, chosen) = result.map(|it| FreshResult::new(it, &lease.plan)).unzip();
        if let Some(result) = result {
            lease.ending.keep_result(result);
        }
        jobs::call::ended(lease);
        chosen
    }

    /// Reports the end of a job whose release stores nothing.
    fn record_failure(&self) {
        jobs::call::ended(self.lease().inner());
    }

    /// Releases the lock and, with `deletes_marks`, deletes the key's in-doubt markers from the nodes. Dropping the
    /// future does not stop the release.
    async fn release(&mut self, deletes_marks: bool) {
        let Some(LeaseShare(lease)) = &self.lease.take() else {
            return;
        };
        let marks = deletes_marks
            .then(|| no_return::marks(lease.inner()))
            .flatten();
        let release = pin!(async {
            // A nested guarded function may still be running in its own task. If so, the lock is released when that
            // function ends.
            if lease.inner().functions.load(Ordering::Acquire) == 1 {
                lease.finish().await;
            }
        });
        let release = self.span.around(release);
        match marks {
            Some(marks) => drop(Box::pin(join(marks.delete(), release)).await),
            None => release.await,
        }
    }

    /// Acquires a plain lock or a job's lock (steps 1 and 2). Used with [`run`](Self::run) and
    /// [`finish`](Self::finish), this lets the body run in place.
    pub fn acquire(&mut self) -> Boxed<'_, Result<(), LockError>> {
        Box::pin(self.acquire_and_find(Nodes::NEW, &()).map_ok(drop))
    }

    /// Turns the success of a job that may have stopped early into an error. Returns whether the run has succeeded.
    pub fn judge<T>(&self, outcome: &mut Result<T, LockError>, is_success: fn(&T) -> bool) -> bool {
        let has_succeeded = outcome.as_ref().is_ok_and(is_success);
        if has_succeeded && job_run::may_have_stopped_early(self.lease().inner()) {
            *outcome = Err(LockError::ShuttingDown {
                key: self.request.options.first_key(),
                elapsed: Duration::ZERO,
                has_started: true,
            });
            return false;
        }
        has_succeeded
    }

    /// Records the outcome and releases a plain lock or a job's lock (steps 4 and 5).
    pub fn finish(self, is_success: bool) -> Boxed<'static, ()> {
        let ended = if is_success {
            Ended::Succeeded(None)
        } else {
            Ended::Failed
        };
        Box::pin(self.end(Nodes::NEW, ended).map(drop))
    }

    /// Whether the body runs in its own task, because the call has `on_cancel = finish`.
    pub(crate) fn finishes(&self) -> bool {
        self.request.options.finishes()
    }

    fn lease(&self) -> &Arc<Lease> {
        let Some(LeaseShare(lease)) = &self.lease else {
            unreachable!("a body runs once its lock is held");
        };
        lease
    }
}
