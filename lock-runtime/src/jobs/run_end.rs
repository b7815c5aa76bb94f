//! The classification of a run's end: its outcome, and what has stopped it.

use std::iter::once;

use crate::lease::LeaseInner;
use crate::lease::ending::BodyEnd;
use crate::lease::nesting::stop_reason;
use crate::node::RunOutcome;
use crate::telemetry::Loss;

#[derive(Clone, Copy)]
pub(super) struct RunEnd {
    pub(super) outcome: RunOutcome,
    /// What explains a run without a success, so that it is not logged as a failure.
    pub(super) stopped_by: Option<StoppedBy>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoppedBy {
    /// An operator has paused the job's lock, or one around it.
    Pause,
    /// The run has ended during a shutdown, and not by a panic.
    Shutdown,
}

impl RunEnd {
    pub(super) fn of(lease: &LeaseInner) -> Self {
        let was_for_shutdown = lease.ending.was_for_shutdown();
        let was_for_shutdown = was_for_shutdown.unwrap_or_else(|| lease.is_shutting_down());

        let outcome = match (lease.ending.body(), losses(lease).next()) {
            _ if lease.completed_run().is_some() => RunOutcome::Succeeded,
            (Some(BodyEnd::Panicked), _) => RunOutcome::Panicked,
            (_, Some(Loss::MaxHold)) => RunOutcome::ExceededMaxHold,
            (_, Some(Loss::Paused | Loss::ShutDown)) => RunOutcome::Stopped,
            (_, Some(Loss::Expired | Loss::Taken | Loss::RenewerGone)) => RunOutcome::LostLock,
            _ if let Some(given) = lease.run.given_outcome.get() => *given,
            (Some(BodyEnd::Returned), None) if !was_for_shutdown => RunOutcome::Failed,
            _ => RunOutcome::Stopped,
        };
        let stopped_by = if losses(lease).any(|loss| loss == Loss::Paused) {
            Some(StoppedBy::Pause)
        } else {
            was_for_shutdown.then_some(StoppedBy::Shutdown)
        };
        Self {
            outcome,
            stopped_by: stopped_by.filter(|_| outcome != RunOutcome::Succeeded),
        }
    }
}

/// Iterates over the losses of the job's own lock, and of the enclosing locks that stop its body. The loss of a function
/// with `on_lost = continue` does not explain the failure of a job inside it.
fn losses(lease: &LeaseInner) -> impl Iterator<Item = Loss> {
    let enclosing = lease.chain().skip(1);
    let stopping =
        enclosing.filter(|it| it.held.loss().is_some() && stop_reason(lease, it).is_some());
    once(lease).chain(stopping).filter_map(|it| it.held.loss())
}
