//! The life of a call, shared by the attribute and the builder API. This file has its steps in their order:
//!
//! 1. **[Check](check)** the options, which gives a [`Plan`](crate::options::Plan).
//! 2. **[Acquire](crate::acquire)** the lock. The nodes may instead report that the work is already done.
//! 3. **[Find](find)** out from the [`Outcome`] whether the work is already done.
//! 4. **Run** the [body], in a separate [task] if necessary.
//! 5. **Save** a success in the [`Store`].
//! 6. **Release** the lock.
//!
//! For a plain lock, steps 3 and 5 do nothing. The metrics and log lines of all steps are in [`report`].

#[cfg(feature = "macros")]
mod abandoned;
mod body;
mod check;
mod dropped;
mod find;
#[cfg(feature = "macros")]
pub(crate) mod handler;
pub(crate) mod outcome;
mod replay_log;
pub(crate) mod report;
mod shared_keys;
mod task;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join;
use futures_util::{FutureExt, TryFutureExt};

use crate::context::replay_log::Problem;
use crate::error::LockError;
use crate::jobs;
use crate::lease::current::Running;
use crate::lease::ending::BodyEnd;
use crate::lease::{Lease, LeaseInner, nesting, no_return};
use crate::manager::LockRequest;
use crate::node::Content;
use crate::options::{Role, Work};
use crate::quorum::NotAcquired;
use crate::telemetry::{CallSpan, TransactionOutcome};

use body::{LeaseShare, Run};
use outcome::{Begun, Encode, Json, Nodes, NotRun, Outcome, Ran, Replay, Store, Success};
use report::Wait;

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

/// Checks a call and acquires its lock (steps 1 and 2).
async fn check_and_acquire(request: &LockRequest, wait: &mut Wait) -> Result<Lease, NotAcquired> {
    let lease = async {
        let (manager, metrics) = report::count_call(request, wait)?;
        let plan = check::check(&manager, &request.options)?;
        let attempts = &mut wait.attempts;
        // `matches!` does not borrow the plan, so the future of a waiting call contains it only once.
        if matches!(plan.work, Work::Job(_)) || matches!(plan.role, Role::AroundJob) {
            return Box::pin(jobs::call::acquire(&manager, plan, &metrics, attempts)).await;
        }
        let acquirer = &manager.acquirer;
        acquirer.acquire_lease(plan, &metrics, attempts).await
    }
    .await;
    report::log_acquisition(&request.options, &lease, wait.attempts);
    lease
}

/// Keeps the error of a failed transaction for `repeat`, because the function may not return it.
fn record_failure(lease: &LeaseInner, error: &LockError) {
    if TransactionOutcome::of(error).is_some() {
        lease.ending.record_error(error);
    }
}

/// Implements [`LockRequest::acquire`], whose caller gets the lease instead of giving a body.
pub(crate) async fn without_body(request: &LockRequest) -> Result<Lease, LockError> {
    let mut wait = Wait::default();
    let lease = Box::pin(check_and_acquire(request, &mut wait)).await;
    let lease = lease.map_err(|error| error.into_error(&request.options.first_key()));
    wait.end(lease.as_ref().err());
    lease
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

    /// Acquires a plain lock or a job's lock (steps 1 to 3). Used with [`run`](Self::run) and
    /// [`finish`](Self::finish), this lets the body run in place.
    pub fn acquire(&mut self) -> Boxed<'_, Result<(), LockError>> {
        Box::pin(self.acquire_and_find(Nodes::NEW, &()).map_ok(drop))
    }

    /// Acquires the lock and checks whether the work is already done (steps 1 to 3). The body is created afterwards,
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
        let mut wait = Wait::default();
        // The blocks and the moves keep the future of a waiting call small.
        let open = 'found: {
            let not_run = {
                let (span, call) = (&self.span, &self.request);
                let lease = span.around(pin!(check_and_acquire(call, &mut wait))).await;
                let found = match self.hold(lease) {
                    Ok(()) => self.find(outcome, &mut wait).await,
                    Err(not_run) => Err(not_run),
                };
                match found {
                    Ok(open) => break 'found open,
                    Err(not_run) => not_run,
                }
            };
            self.report_start(wait, Some(&not_run));
            let replayed = self.finish_without_body(not_run, replay).await;
            return replayed.map(Begun::Replayed);
        };
        self.report_start(wait, None);
        if let Some(starting) = self.start_job() {
            starting.await;
        }
        Ok(Begun::Open(open))
    }

    /// Returns the step that starts a job's run, or `None` if the call is not a job.
    fn start_job(&self) -> Option<Boxed<'_, ()>> {
        let start = || Box::pin(jobs::run::start(self.lease())) as Boxed<'_, ()>;
        self.lease().inner().plan.is_job().then(start)
    }

    /// Keeps an acquired lease for the body.
    fn hold(&mut self, lease: Result<Lease, NotAcquired>) -> Result<(), NotRun> {
        let share = lease.and_then(|lease| Ok(LeaseShare::new(lease)?));
        self.lease = Some(share.map_err(|error| NotRun::new(error, &self.request.options))?);
        Ok(())
    }

    /// Releases the lock of a call whose body does not run, and returns the stored result or the error.
    async fn finish_without_body<R: Replay>(
        &mut self,
        not_run: NotRun,
        replay: &R,
    ) -> Result<R::Value, LockError> {
        if self.lease.is_some() {
            if let NotRun::Error(error) = &not_run {
                let lease = self.lease().inner();
                record_failure(lease, error);
                if lease.plan.is_job() {
                    jobs::call::not_started(&lease.plan, error);
                }
            }
            if let NotRun::Stored(_) | NotRun::Error(LockError::AlreadyDone { .. }) = not_run {
                // The database shows the work as done. For a job, the release writes a last-run record to the nodes, so
                // the next call can skip the job without a query.
                self.lease().inner().succeed(None);
                jobs::call::returned(self.lease().inner());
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
        replay_log::end(&self.request, &|| match &replayed {
            Ok(value) => Ok(replay.reserialize(value)),
            Err(error) => Err(Problem::Error(error.clone())),
        });
        self.report_replay(replayed.as_ref().err());
        replayed
    }

    /// Runs the body (step 4). This does not release the lock, because the body and the parameters must be dropped
    /// first.
    pub fn run<'a, F: Future>(&'a mut self, body: Pin<&'a mut F>) -> Run<'a, F> {
        Run {
            guard: self,
            body: Some(body),
        }
    }

    /// Runs the body, stores its result and releases the lock (steps 4 to 6). Storing starts in the same poll that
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
                    output = Err(self.stop(lock, end));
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

    /// Records the outcome and releases a plain lock or a job's lock (steps 5 and 6).
    pub fn finish(self, is_success: bool) -> Boxed<'static, ()> {
        let ended = if is_success {
            Ended::Succeeded(None)
        } else {
            Ended::Failed
        };
        Box::pin(self.end(Nodes::NEW, ended).map(drop))
    }

    /// Stores a success or rolls back, and releases the lock (steps 5 and 6). Returns another run's result if it was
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
            if let Err(error) = &stored {
                record_failure(lease, error);
            }
            self.report_end(is_success, stored.as_ref());
            lease.end_body(BodyEnd::Returned);
        }
        // Without a commit, the in-doubt marker stays until the nodes have confirmed the result.
        let deletes_marks =
            matches!(stored, Ok(Success::Committed)) && lease.no_return.has_requested_mark();
        let chosen = match &mut stored {
            Ok(Success::ForNodes(result)) if is_success => lease.succeed(result.take()),
            Ok(Success::ForNodes(_)) | Err(_) => None,
            Ok(_) => lease.succeed(None),
        };
        // This does nothing unless the lock is a job's, or wraps a job.
        if stored.is_ok() {
            jobs::call::returned(lease);
        }
        self.release(deletes_marks).await;
        match (stored?, chosen) {
            (Success::Superseded(first), _) => Ok(Some(first.into())),
            (_, Some(chosen)) => Ok(chosen.await.ok()),
            (_, None) => Ok(None),
        }
    }

    /// Releases the lock (step 6) and, with `deletes_marks`, deletes the key's in-doubt markers from the nodes. Dropping the
    /// future does not stop the release.
    async fn release(&mut self, deletes_marks: bool) {
        let Some(LeaseShare(lease)) = &self.lease.take() else {
            return;
        };
        let marks = deletes_marks.then(|| no_return::marks(lease.inner()));
        let release = pin!(async {
            // A nested guarded function may still be running in its own task. If so, the lock is released when that
            // function ends.
            if lease.inner().functions.load(Ordering::Acquire) == 1 {
                lease.finish().await;
            }
        });
        let release = self.span.around(release);
        match marks.flatten() {
            Some(marks) => drop(Box::pin(join(marks.delete(), release)).await),
            None => release.await,
        }
    }

    fn lease(&self) -> &Arc<Lease> {
        let Some(LeaseShare(lease)) = &self.lease else {
            unreachable!("a body runs once its lock is held");
        };
        lease
    }
}
