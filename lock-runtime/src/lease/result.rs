//! Releases the lock of a function with `remember` together with its result.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::lease::LeaseInner;
use crate::local_queue::Turn;
use crate::node::{Content, Kept, Kind};
use crate::quorum::Grant;
use crate::telemetry::{CALL_LINES, ResultOutcome, report};

/// Gets the chosen result if that is the one of another run. Otherwise, it is closed when the caller may return.
pub(crate) type Chosen = oneshot::Receiver<Arc<Content>>;

/// The result of a function that has succeeded.
#[derive(Debug)]
pub(super) struct FreshResult {
    content: Arc<Content>,
    caller: oneshot::Sender<Arc<Content>>,
}

impl FreshResult {
    pub(super) fn new(content: Content) -> (Self, Chosen) {
        let (content, (caller, chosen)) = (Arc::new(content), oneshot::channel());
        (Self { content, caller }, chosen)
    }

    /// Queues the release. The rest runs on the thread of the manager, so it continues if the caller is gone. The callers
    /// behind the turn wait for the result, so none of them runs the function while the nodes are in doubt.
    pub(super) fn store(self, lease: &LeaseInner, turn: Option<Turn>, grant: Grant, is_held: bool) {
        let (options, metrics) = (&lease.options, lease.metrics.clone());
        let (name, lookup) = (options.name, options.lookup());
        let quorum = Arc::clone(&grant.quorum);
        let marks = grant.marks().filter(|_| lease.has_asked_for_mark());
        let storing = grant.store(Arc::clone(&self.content), options.result_life(), is_held);
        Arc::clone(&quorum).runtime.spawn(async move {
            let (outcome, result) = match storing.chosen().await {
                Ok(chosen) if chosen.content != self.content => (ResultOutcome::Superseded, chosen),
                Ok(own) if own.content.kind == Kind::NoValue => (ResultOutcome::WithoutValue, own),
                Ok(own) => (ResultOutcome::Fresh, own),
                Err(own) => {
                    quorum.counters.results_unconfirmed.add();
                    (ResultOutcome::Unconfirmed, own)
                }
            };
            metrics.result(outcome);
            log(name, outcome);
            let chosen = Arc::clone(&result.content);
            if let Some(turn) = turn {
                turn.record_done(lookup, &Kept::Result(result));
            }
            if outcome == ResultOutcome::Superseded {
                let _ = self.caller.send(chosen);
            } else {
                drop(self.caller);
            }
            if let Some(marks) = marks.filter(|_| outcome != ResultOutcome::Unconfirmed) {
                marks.delete().await;
            }
        });
    }
}

fn log(name: &'static str, outcome: ResultOutcome) {
    let reason = match outcome {
        ResultOutcome::Unconfirmed => {
            "too few lock nodes confirmed it, so the function may run again"
        }
        ResultOutcome::Superseded => {
            "the function had lost its lock, and another run has stored its result"
        }
        _ => return,
    };
    if let Some(left_out) = CALL_LINES.may_log(name, outcome.label()) {
        report(move || tracing::error!(name, reason, left_out, "result not stored"));
    }
}
