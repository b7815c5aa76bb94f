//! Runs a function under a lock, for the attribute and for [`LockRequest::run`].

mod by_hand;
mod failure;
pub(crate) mod fallback;
#[cfg(feature = "axum")]
mod http;
pub(crate) mod outcome;
mod task;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use crate::error::{LockError, Redacted};
use crate::jobs::call;
use crate::lease::current::{self, Running};
use crate::lease::{Lease, LeaseInner};
use crate::manager::LockRequest;
use crate::options::LockOptions;
use crate::quorum::NotAcquired;
use crate::quorum::expiry::End;
use crate::telemetry::{CALL_LINES, CallSpan, Cancellation};

pub use failure::{ErrorText, Returned};
pub use task::Finish;

/// Panics if this code does not run under a lock. Use it in functions that must never be called without one.
///
/// It must be called in the body of a function under `#[distributed_lock]`, in the closure of [`LockRequest::run`], or
/// in a future that they await. A spawned task does not count, because it can outlive the lock. A [`Lease`] that was
/// acquired by hand does not count either.
///
/// # Panics
///
/// If no lock is held.
///
/// ```
/// use std::time::Duration;
/// use lock_runtime::{LockManager, assert_held};
///
/// async fn write_balance() {
///     assert_held();
///     // …
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), lock_runtime::LockError> {
/// let locks = LockManager::in_memory();
/// locks.lock("account:1").ttl(Duration::from_secs(8)).run(|_| write_balance()).await?;
/// # Ok(()) }
/// ```
#[track_caller]
pub fn assert_held() {
    let held = current::find(|lease| !lease.is_lost());
    assert!(
        held.is_some(),
        "this code must only run under a distributed lock, but no valid lock is held: call it in the body of a function under \
         #[distributed_lock] or of LockRequest::run, not in a task that the body spawns"
    );
}

/// The result of a body while its lock is released. If it is not `Send`, the compiler names this type.
#[derive(Debug)]
pub struct KeptUntilReleased<T>(pub T);

/// The future of a guarded function that is not `async`. If a statement before that future returns another one, the
/// compiler reports this type.
#[derive(Debug)]
pub struct GuardedFuture<F>(pub F);

/// One call of a guarded function. The attribute creates it.
///
/// It is declared first in the function, so it is dropped last. However the function ends, body and parameters are
/// dropped before the lock is released.
#[derive(Debug)]
pub struct Guard {
    /// Exists while a cancelled call drops its body. It is the first field, so it is dropped before the lease.
    cancelled: Option<Running>,
    pub(crate) request: LockRequest,
    pub(crate) lease: Option<Guarded>,
    /// The locks of the functions around a body that runs in a task of its own.
    #[allow(
        clippy::box_collection,
        reason = "each guarded future contains this field, so it is one word"
    )]
    enclosing: Option<Box<Vec<Guarded>>>,
    span: CallSpan,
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

    /// Acquires the lock. The body is created after that, so that `on_busy` can use the parameters.
    pub fn acquire(&mut self) -> impl Future<Output = Result<(), LockError>> + Send + Sync {
        self.acquire_or(|error, options| error.into_error(&options.first_key()))
    }

    pub(crate) fn acquire_or<'a, E: 'a>(
        &'a mut self,
        explain: fn(NotAcquired, &LockOptions) -> E,
    ) -> Pin<Box<dyn Future<Output = Result<(), E>> + Send + Sync + 'a>> {
        let options = &self.request.options;
        self.span = CallSpan::open(options.name, &options.keys);
        Box::pin(async move {
            let mut attempts = 0;
            let lease = {
                let how = self.request.options.is_job().then_some(call::ACQUIRE);
                let mut acquiring = pin!(self.request.acquire_and_count(how, &mut attempts));
                poll_fn(|context| {
                    let _inside = self.span.enter();
                    acquiring.as_mut().poll(context)
                })
                .await
            };
            let lease = lease.and_then(|lease| Ok(Guarded::new(lease)?));
            let is_lost = matches!(lease, Err(NotAcquired::Refused(LockError::Lost { .. })));
            self.span
                .waited(NotAcquired::outcome(&lease), is_lost, attempts);
            self.lease = Some(lease.map_err(|error| explain(error, &self.request.options))?);
            Ok(())
        })
    }

    /// Runs the body under the lock. It does not release the lock, because the body and the parameters are dropped
    /// first.
    pub fn run<'a, F: Future>(&'a mut self, body: Pin<&'a mut F>) -> Run<'a, F> {
        Run {
            guard: self,
            body: Some(body),
        }
    }

    /// The body has returned. If the job has succeeded, the release leaves its record. This is called in the same poll
    /// in which the body has ended, so that no cancellation can come in between.
    pub fn ended(&self, is_success: bool) {
        if let Some(Guarded(lease)) = &self.lease {
            if is_success {
                lease.inner().succeed();
            }
            call::ended(lease.inner());
        }
    }

    /// Releases the lock, if there was one. Dropping the future does not stop the release.
    #[must_use]
    pub fn finish(mut self) -> Boxed<()> {
        Box::pin(async move { self.release().await })
    }

    pub(crate) async fn release(&mut self) {
        // A function that this one has called may still run. Then its end releases the lock.
        if let Some(Guarded(lease)) = &self.lease.take()
            && lease.inner().functions.load(Ordering::Acquire) == 1
        {
            let mut end = pin!(lease.finish());
            poll_fn(|context| {
                let _inside = self.span.enter();
                end.as_mut().poll(context)
            })
            .await;
        }
    }

    /// Checks the lease before each poll of the body. So a process that was paused for too long does not run another
    /// statement. The result marks the body as running.
    fn enter(&self) -> Result<(Vec<Running>, Running), LockError> {
        let enclosing = self
            .enclosing
            .as_deref()
            .into_iter()
            .flatten()
            .map(|Guarded(lease)| lease);
        let held = self.held().inner();
        for lock in enclosing.clone().chain([self.held()]) {
            if let Some(end) = held.is_stopped_by(lock.inner()) {
                return Err(self.stopped(lock.inner(), end));
            }
        }
        Ok((
            enclosing.map(Running::enter).collect(),
            Running::enter(self.held()),
        ))
    }

    pub(crate) fn held(&self) -> &Arc<Lease> {
        let Some(Guarded(lease)) = &self.lease else {
            unreachable!("a body runs once its lock is held");
        };
        lease
    }

    /// Call this while the body is pending. It wakes the task when the lease is lost, or returns the error if it is.
    fn watch(&self, cx: &mut Context<'_>) -> Poll<LockError> {
        let Some(Guarded(lease)) = &self.lease else {
            return Poll::Pending;
        };
        let lease = lease.inner();
        // In this order, no loss can be missed.
        lease.wake_at_end(cx);
        match lease.is_stopped_by(lease) {
            None => Poll::Pending,
            Some(end) => Poll::Ready(self.stopped(lease, end)),
        }
    }

    /// From now on, the locks around this call know that it may commit. Fails if one of them has stopped the call before.
    pub(crate) fn begin_commit(&self) -> Result<(), LockError> {
        let stopped = self.held().inner().begin_commit();
        stopped.map_or(Ok(()), |(lock, end)| Err(self.stopped(lock, end)))
    }

    /// The body is about to be dropped halfway.
    fn cancel(&mut self) {
        let Some(Guarded(lease)) = &self.lease else {
            return;
        };
        if !std::thread::panicking() {
            lease.inner().quorum.counters.cancelled.add();
            lease.inner().metrics.cancelled(Cancellation::Stopped);
        }
        self.cancelled = Some(Running::enter(lease));
    }

    fn stopped(&self, lock: &LeaseInner, end: End) -> LockError {
        let error = match lock.lost_error(end) {
            LockError::Lost { key, reason, .. } if self.held().inner().awaits_commit() => {
                let reason = format!(
                    "the lock was lost while a function inside it was committing, because {reason}; look in the database before you repeat the work"
                );
                LockError::CommitUnknown {
                    key,
                    reason: reason.into(),
                }
            }
            lost => lost,
        };
        let name = lock.options.name;
        if let Some(left_out) = CALL_LINES.may_log(name, "stopped") {
            tracing::error!(name, error = %Redacted(&error), left_out, "function stopped: its lock was lost");
        }
        self.span.lost();
        error
    }
}

/// It is boxed, so that it is compiled once, in this crate. An `async fn` would be compiled again in every crate with a
/// guarded function.
type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send + Sync>>;

/// Runs a guarded body. It is compiled for each body again, so it is short.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "it has no name outside")]
#[must_use = "futures do nothing unless you `.await` or poll them"]
pub struct Run<'a, F> {
    guard: &'a mut Guard,
    /// `None`: it has ended, or was stopped.
    body: Option<Pin<&'a mut F>>,
}

impl<F: Future> Future for Run<'_, F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let span = this.guard.span.clone();
        let _inside = span.enter();
        let running = match this.guard.enter() {
            Ok(running) => running,
            Err(error) => {
                this.body = None;
                return Poll::Ready(Err(error));
            }
        };
        let Some(body) = &mut this.body else {
            unreachable!("a future is not polled after its end");
        };
        let polled = body.as_mut().poll(cx);
        drop(running);
        let ended = match polled {
            Poll::Ready(output) => {
                span.done();
                Ok(output)
            }
            Poll::Pending => Err(ready!(this.guard.watch(cx))),
        };
        this.body = None;
        Poll::Ready(ended)
    }
}

/// A cancelled call drops its body next, and then the guard. Until then, the body counts as running, so that its `Drop`
/// can call [`assert_held`].
impl<F> Drop for Run<'_, F> {
    fn drop(&mut self) {
        if self.body.is_some() {
            self.guard.cancel();
        }
    }
}

/// The lease of a body. It ends with the last body that runs under it, even if a body has stored a clone of it.
#[derive(Debug)]
pub(crate) struct Guarded(Arc<Lease>);

impl Guarded {
    fn join(lease: Arc<Lease>) -> Self {
        lease.inner().functions.fetch_add(1, Ordering::AcqRel);
        Self(lease)
    }

    fn new(lease: Lease) -> Result<Self, LockError> {
        match lease.inner().guard() {
            Ok(()) => Ok(Self::join(Arc::new(lease))),
            Err(end) => Err(lease.inner().unused_error(end)),
        }
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        if self.0.inner().functions.fetch_sub(1, Ordering::AcqRel) == 1 {
            drop(self.0.inner().release());
        }
    }
}

/// The lease for `lease = name`. It belongs to the innermost guarded body that runs on this thread now.
///
/// # Panics
///
/// Outside of a guarded body, where the attribute never calls it.
#[doc(hidden)]
#[must_use]
pub fn running_lease() -> Arc<Lease> {
    match current::find(|_| true) {
        Some(lease) => lease,
        None => unreachable!("the attribute binds the lease inside of the body that it guards"),
    }
}
