//! Logs the start of each run and one line for its end, so that an operator can see whether a job ran.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::run_end::{RunEnd, StoppedBy};
use crate::lease::LeaseInner;
use crate::lease::ending::BodyEnd;
use crate::lease::job_run::{acquired_at, last_run, run_time};
use crate::quorum::Schedule;
use crate::telemetry::{log, log_or_print};
use crate::util::fmt::Utc;
use crate::util::wall_clock::span;

/// The shortest period for which runs are logged at `INFO`. More frequent jobs would flood the log. Nested jobs and
/// `tick` jobs are always logged at `DEBUG`.
const MIN_INFO_PERIOD: Duration = Duration::from_mins(1);

/// The longest delay between the due time and the acquisition that is not logged as a late catch-up, in addition to the
/// random delay of `repeat`.
const MAX_ON_TIME_DELAY: Duration = Duration::from_secs(2);

pub(super) fn started(lease: &LeaseInner) {
    let name = lease.name();
    if logs_at_info(lease) {
        log!(info, name, due = %due_text(lease), reason = reason(lease), "job started");
    } else {
        log!(debug, name, due = %due_text(lease), reason = reason(lease), "job started");
    }
}

/// Held while the end of a run is logged. A shutdown waits until it is dropped, because the process exits afterwards.
pub(super) struct EndLine<'a>(&'a LeaseInner);

impl<'a> EndLine<'a> {
    /// Returns `None` if the run never started, or if its end has been logged.
    pub(super) fn claim(lease: &'a LeaseInner) -> Option<Self> {
        lease.run.claim_end_line().then(|| Self(lease))
    }
}

impl Drop for EndLine<'_> {
    fn drop(&mut self) {
        self.0.context().lifecycle.unreported_runs.leave();
    }
}

pub(super) fn succeeded(lease: &LeaseInner) {
    // If the database showed the job as already done, the body never started, so there is no run to log.
    if !lease.run.has_started() {
        return;
    }
    let _line = EndLine::claim(lease);
    let name = lease.name();
    let took = run_time(lease);
    let (inner_ran, inner_skipped) = lease.inner_jobs.counts();
    if logs_at_info(lease) {
        log!(info, name, due = %due_text(lease), ?took, inner_ran, inner_skipped, "job succeeded");
    } else {
        log!(debug, name, due = %due_text(lease), ?took, inner_ran, inner_skipped, "job succeeded");
    }
}

/// Logs the end of a job's run that has no other line. Both the body and `repeat` call this when they have finished with the
/// run, and it takes effect for the later of the two.
pub(crate) fn ensure_end(lease: &LeaseInner) {
    if lease.run.awaits_repeat() || lease.functions.load(Ordering::SeqCst) > 0 {
        return;
    }
    let Some(_line) = EndLine::claim(lease) else {
        return;
    };
    let body = lease.ending.body().unwrap_or(BodyEnd::Cancelled);
    let outcome = match body {
        BodyEnd::Returned => "failed",
        BodyEnd::Lost => "lost",
        BodyEnd::Panicked => "panicked",
        BodyEnd::Cancelled => "cancelled",
    };
    let name = lease.name();
    let took = run_time(lease);
    let lost_its_repeat = lease.run.lost_its_repeat();
    let stopped_by = RunEnd::of(lease).stopped_by;
    let stopped_by = stopped_by.filter(|_| !is_inner_job(lease));
    if stopped_by == Some(StoppedBy::Pause) {
        log!(warn, name, due = %due_text(lease), ?took, "job stopped, because an operator has paused it");
    } else if stopped_by == Some(StoppedBy::Shutdown) {
        // Only the caller has the job's own error.
        stopped_for_shutdown(lease, outcome);
    } else if lost_its_repeat && body == BodyEnd::Cancelled {
        log!(warn,
            name,
            due = %due_text(lease),
            ?took,
            "job cancelled, because repeat was dropped; spawn repeat, and call shutdown before the process exits"
        );
    } else if logs_at_info(lease) {
        log!(info, name, due = %due_text(lease), ?took, outcome, "job ended without success");
    } else {
        log!(debug, name, due = %due_text(lease), ?took, outcome, "job ended without success");
    }
}

pub(super) fn stopped_for_shutdown(lease: &LeaseInner, error: &str) {
    let name = lease.name();
    if can_start_elsewhere(lease) {
        log!(info, name, due = %due_text(lease), error, "job stopped for a shutdown, so another replica can continue it");
    } else {
        let due = tracing::field::display(due_text(lease));
        log_or_print!(
            error,
            name,
            due,
            error,
            "job stopped for a shutdown after its catch-up window had closed, so no replica continues it; \
             request a run with `lockctl rerun KEY --now --yes`, where KEY is the job's `key` argument and not its name"
        );
    }
}

/// Whether another replica may still start the job for this run's due time.
fn can_start_elsewhere(lease: &LeaseInner) -> bool {
    match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => window.is_open(lease.context().wall_clock.now()),
        _ => true,
    }
}

fn logs_at_info(lease: &LeaseInner) -> bool {
    let period = match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => Some(window.period()),
        schedule => schedule.and_then(Schedule::period),
    };
    period >= Some(MIN_INFO_PERIOD) && !is_inner_job(lease)
}

pub(super) fn is_inner_job(lease: &LeaseInner) -> bool {
    lease.jobs().nth(1).is_some()
}

fn due_text(lease: &LeaseInner) -> String {
    let tick = lease.plan.schedule().map_or(0, |it| it.job().tick);
    let due = lease.run.due();
    due.map_or_else(|| tick.to_string(), |due| Utc(due).to_string())
}

fn reason(lease: &LeaseInner) -> &'static str {
    let on_time = match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => MAX_ON_TIME_DELAY + window.longest_delay(lease.context()),
        _ => MAX_ON_TIME_DELAY,
    };
    let is_late = lease
        .run
        .due()
        .is_some_and(|due| span(due, acquired_at(lease)) > on_time);
    if is_late && lease.run.is_takeover() {
        return "takeover";
    }
    if lease.run.is_retry() {
        return "retry";
    }
    // With `redis = optional`, a missing last-run record proves nothing unless the nodes granted the lock.
    match (
        is_late,
        last_run(lease).is_none() && lease.held.was_granted(),
    ) {
        (true, true) => "late catch-up without an earlier record",
        (true, false) => "late catch-up",
        (false, true) => "no earlier record",
        (false, false) => "on schedule",
    }
}
