//! Reports a call whose caller or runtime was dropped.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::sleep;

use super::Guard;
use crate::error::without_keys;
use crate::jobs;
use crate::lease::LeaseInner;
use crate::lease::ending::BodyEnd;
use crate::lease::nesting::stop_reason;
use crate::options::{OnCancel, Role};
use crate::telemetry::{
    CALL_LINES, CANCELLED, Cancellation, DROPPED_CALLER_LINES, REPEAT_INTERVAL, TransactionOutcome,
    log, log_or_print, log_suppressed_bodies, report,
};

impl Guard {
    /// Reports a call that is dropped before its body completes. A panic does not count as a
    /// cancellation.
    pub(super) fn report_cancellation(&self, end: BodyEnd) {
        self.count_transaction(TransactionOutcome::Failed);
        let lease = self.lease().inner();
        if end == BodyEnd::Cancelled {
            count_cancellation(lease);
            if was_spared_by_shutdown(lease) {
                log_end_after_shutdown(lease);
            } else if is_unexpected(lease)
                && let Some(left_out) = may_log(lease, CANCELLED)
            {
                log!(
                    warn,
                    name = lease.name(),
                    left_out,
                    "function cancelled halfway, because its caller was dropped, as after a disconnect or a timeout; to finish it, use the middleware in docs/recipes/disconnects.md or `on_cancel = finish`; if it may be cut off, add `on_cancel = stop`"
                );
            }
        }
    }
}

/// Whether a shutdown's grace period has ended without stopping the body, as after its point of no return, or with
/// `on_lost = continue`.
fn was_spared_by_shutdown(lease: &LeaseInner) -> bool {
    lease.context().lifecycle.is_stopped() && stop_reason(lease, lease).is_none()
}

fn log_end_after_shutdown(lease: &LeaseInner) {
    let name = lease.name();
    if let Some(left_out) = CALL_LINES.may_log(name, "outlasted the grace period") {
        log_or_print!(
            error,
            name,
            left_out,
            "function stopped halfway, because it outlasted the grace period of the shutdown; check its work, and lengthen the grace period"
        );
    }
}

/// Whether a cancelled body needs a warning, because the program has not chosen that, and no other line explains it.
fn is_unexpected(lease: &LeaseInner) -> bool {
    let has_default = matches!(
        lease.plan.on_cancel,
        OnCancel::StopByDefault | OnCancel::Handler
    );
    // A function around this one that is ending too speaks for both.
    let is_covered = |outer: &LeaseInner| {
        outer.plan.on_cancel != OnCancel::StopInBuilder && outer.ending.body().is_some()
    };
    let is_explained = |lease: &LeaseInner| {
        lease.left().is_err()
            || lease.context().lifecycle.is_stopped()
            || lease.plan.role == Role::Leader && lease.is_shutting_down()
            || jobs::run::log_of(lease).is_some_and(|it| it.lost_its_repeat.load(Ordering::Acquire))
    };
    has_default
        && !lease.chain().skip(1).any(is_covered)
        && !lease.chain().any(is_explained)
        && has_running_runtime()
}

/// A tokio runtime that is ending cancels a new task at once, and offers no other way to tell.
fn has_running_runtime() -> bool {
    Handle::try_current().is_ok_and(|runtime| {
        let probe = unconstrained(runtime.spawn(async {}));
        !matches!(probe.now_or_never(), Some(Err(_)))
    })
}

/// Throttles a line. If it is suppressed, makes sure that the number of such lines follows.
fn may_log(lease: &LeaseInner, event: &'static str) -> Option<u64> {
    let left_out = DROPPED_CALLER_LINES.may_log(lease.name(), event);
    if left_out.is_none() && lease.context().log_timer.start() {
        let context = Arc::downgrade(lease.context());
        lease.context().runtime.spawn(async move {
            sleep(REPEAT_INTERVAL).await;
            if let Some(context) = context.upgrade() {
                context.log_timer.end();
            }
            report(log_suppressed_bodies);
        });
    }
    left_out
}

fn count_cancellation(lease: &LeaseInner) {
    lease.context().counters.cancelled.add();
    lease.held.metrics.cancelled(Cancellation::Stopped);
}

/// Reports a body or commit whose task was dropped by its runtime.
pub(super) fn report_runtime_end(lease: &LeaseInner) {
    // A shutdown has already reported the work that it has cut off.
    let has_shut_down = lease.context().lifecycle.is_stopped();
    if has_shut_down && !was_spared_by_shutdown(lease) {
        return;
    }
    match lease.ending.body() {
        // Only the release was left, which does not depend on the task.
        Some(BodyEnd::Returned | BodyEnd::Lost) => return,
        // Dropping the body has counted it, and has logged it after a shutdown.
        Some(BodyEnd::Cancelled) => {}
        // The task was committing or had not started, or the runtime is dropped by a thread that panics.
        None | Some(BodyEnd::Panicked) => {
            count_cancellation(lease);
            if has_shut_down {
                log_end_after_shutdown(lease);
            }
        }
    }
    lease.context().counters.failed_without_caller.add();
    let name = lease.name();
    if !has_shut_down && let Some(left_out) = CALL_LINES.may_log(name, "runtime ended") {
        log_or_print!(
            error,
            name,
            left_out,
            "function stopped halfway, because its tokio runtime ended; call shutdown before main returns or the web server stops its workers"
        );
    }
}

/// Reports a body or commit that ended in its own task after its caller was dropped.
pub(super) fn report_without_caller(lease: &LeaseInner, ended: Cancellation, error: Option<&str>) {
    lease.held.metrics.cancelled(ended);
    if ended == Cancellation::Finished {
        return;
    }
    lease.context().counters.failed_without_caller.add();
    let name = lease.name();
    let has_timed_out = lease.ending.body() == Some(BodyEnd::Cancelled);
    let outcome = if has_timed_out {
        "timed_out"
    } else {
        ended.label()
    };
    if let Some(left_out) = may_log(lease, outcome) {
        let error = without_keys(error.unwrap_or("unknown"), &lease.plan.lock.keys);
        log_or_print!(
            error,
            name,
            outcome,
            error,
            left_out,
            "function failed after its caller was dropped"
        );
    }
}
