//! Stores the result of a function with `remember` as part of releasing its lock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::held::Held;
use crate::local_queue::Turn;
use crate::node::{Content, Kind, Lookup, StoredValue};
use crate::options::Plan;
use crate::quorum::{Grant, Proposed};
use crate::telemetry::{CALL_LINES, ResultOutcome, log_or_print, report};

/// Receives the stored result if the nodes chose another run's result. Otherwise, the channel closes once the caller
/// may return its own.
pub(crate) type Chosen = oneshot::Receiver<Arc<Content>>;

/// A successful function's result that has not been stored yet.
#[derive(Debug)]
pub(super) struct FreshResult {
    content: Arc<Content>,
    ttl: Duration,
    /// The queued callers with this lookup get the result too.
    lookup: Option<Lookup>,
    /// Whether the key's in-doubt markers are deleted once the nodes have confirmed the result.
    pub(super) deletes_marks: bool,
    caller: oneshot::Sender<Arc<Content>>,
}

impl FreshResult {
    pub(super) fn new(content: Content, plan: &Plan) -> (Self, Chosen) {
        let (caller, chosen) = oneshot::channel();
        let result = Self {
            content: Arc::new(content),
            ttl: plan.result_ttl(),
            lookup: plan.policy().lookup,
            deletes_marks: false,
            caller,
        };
        (result, chosen)
    }

    /// Queues the release that stores the result, and awaits the outcome in a background task that outlives the caller.
    /// That task keeps the turn, so no queued caller runs the function while the result is still undecided.
    pub(super) fn store(self, held: &Held, turn: Option<Turn>, grant: Grant, is_held: bool) {
        let context = Arc::clone(&grant.quorum.context);
        let (name, metrics) = (held.name, held.metrics.clone());
        let marks = grant.marks().filter(|_| self.deletes_marks);
        let mut storing = grant.store(Arc::clone(&self.content), self.ttl, is_held);
        Arc::clone(&context).runtime.spawn(async move {
            let (outcome, result) = match storing.outcome().await {
                Proposed::Chosen(chosen) if chosen.content != self.content => {
                    (ResultOutcome::Superseded, chosen)
                }
                Proposed::Chosen(own) if own.content.kind == Kind::NoValue => {
                    (ResultOutcome::WithoutValue, own)
                }
                Proposed::Chosen(own) => (ResultOutcome::Fresh, own),
                Proposed::Unconfirmed(own) => {
                    context.counters.results_unconfirmed.add();
                    (ResultOutcome::Unconfirmed, own)
                }
            };
            metrics.result(outcome);
            log(name, outcome);
            let chosen = Arc::clone(&result.content);
            if let Some(turn) = turn {
                turn.record_done(self.lookup, &StoredValue::Result(result));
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
        report(move || log_or_print!(error, name, reason, left_out, "result not stored"));
    }
}
