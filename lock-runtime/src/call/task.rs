//! `on_cancel = finish`: the body runs in a task of its own, so it reaches its end even if its caller is dropped.
//!
//! The caller acquires the lock. So a caller that is dropped while it waits leaves the queue, and no body begins.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::thread;

use futures_util::FutureExt;
use futures_util::future::{Either, join_all, select};
use tracing::instrument::WithSubscriber;
use tracing::{Dispatch, Instrument, Span, dispatcher};

use super::Guard;
use super::body::Guarded;
use crate::error::{LockError, panic_text, without_keys};
use crate::jobs::reports::Reports;
use crate::lease::{Lease, current};
use crate::manager::scoped;
use crate::telemetry::{CALL_LINES, Cancellation};

impl Guard {
    /// Starts the work in a task, which releases the lock. Dropping the future does not stop it.
    pub(super) async fn in_task<T, W>(
        mut self,
        work: impl FnOnce(Self) -> W,
        is_success: impl Fn(&T) -> bool + Send + 'static,
        error_text: impl Fn(&T) -> Option<String> + Send + 'static,
    ) -> Result<T, LockError>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, LockError>> + Send + 'static,
    {
        let runtime = self.request.options.callers_runtime()?;
        let lease = Arc::clone(self.held());
        let enclosing = current::all();
        self.enclosing = Some(Box::new(
            enclosing.iter().cloned().map(Guarded::join).collect(),
        ));
        let mut ending = Ending {
            outcome: None,
            is_success,
            error_text,
            lease: Arc::clone(&lease),
            span: Span::current(),
            subscriber: dispatcher::get_default(Dispatch::clone),
        };
        let work = AssertUnwindSafe(Box::pin(work(self))).catch_unwind();
        let task = async move {
            // Each loss wakes the task. The guard then stops the body.
            let losses = pin!(join_all(enclosing.iter().map(|lease| lease.lost())));
            ending.outcome = Some(match select(losses, work).await {
                Either::Left((_, work)) => work.await,
                Either::Right((outcome, _)) => outcome,
            });
            ending
        };
        let task = Reports::follow(task)
            .in_current_span()
            .with_current_subscriber();
        let task = runtime.spawn(match scoped() {
            Some(manager) => Either::Left(manager.scope(task)),
            None => Either::Right(task),
        });
        match task.await.ok().and_then(|mut ending| ending.outcome.take()) {
            Some(Ok(outcome)) => outcome,
            Some(Err(panic)) => resume_unwind(panic),
            None => Err(LockError::Lost {
                key: lease.key().into(),
                elapsed: lease.inner().age(),
                reason: "the tokio runtime of the function has stopped".into(),
                votes: Vec::new(),
            }),
        }
    }
}

/// How a body has ended. If no caller takes the outcome, dropping this logs and counts it.
struct Ending<T, S: Fn(&T) -> bool, D: Fn(&T) -> Option<String>> {
    outcome: Option<thread::Result<Result<T, LockError>>>,
    is_success: S,
    error_text: D,
    lease: Arc<Lease>,
    /// The span and the subscriber of the caller. The runtime drops this value outside of both.
    span: Span,
    subscriber: Dispatch,
}

impl<T, S: Fn(&T) -> bool, D: Fn(&T) -> Option<String>> Drop for Ending<T, S, D> {
    fn drop(&mut self) {
        let Some(ended) = &self.outcome else {
            return;
        };
        let outcome = match ended {
            Ok(Ok(value)) if (self.is_success)(value) => Cancellation::Finished,
            Ok(_) => Cancellation::Failed,
            Err(_) => Cancellation::Panicked,
        };
        let error = || match ended {
            // The `Display` of a user may panic.
            Ok(Ok(value)) => catch_unwind(AssertUnwindSafe(|| (self.error_text)(value)))
                .unwrap_or_default()
                .unwrap_or_else(|| "unknown".to_owned()),
            Ok(Err(lost)) => lost.to_string(),
            Err(panic) => panic_text(&**panic),
        };
        dispatcher::with_default(&self.subscriber, || {
            let _inside = self.span.enter();
            ended_without_caller(&self.lease, outcome, &error);
        });
    }
}

fn ended_without_caller(lease: &Lease, outcome: Cancellation, error: &dyn Fn() -> String) {
    let lease = lease.inner();
    lease.metrics.cancelled(outcome);
    if outcome == Cancellation::Finished {
        return;
    }
    lease.quorum.counters.failed_without_caller.add();
    let (name, outcome) = (lease.options.name, outcome.label());
    if let Some(left_out) = CALL_LINES.may_log(name, outcome) {
        let error = without_keys(&error(), &lease.options.keys);
        tracing::error!(
            name,
            outcome,
            error,
            left_out,
            "function failed after its caller was dropped"
        );
    }
}
