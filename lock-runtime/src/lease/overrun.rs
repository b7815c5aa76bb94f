//! Warns of a job that still holds its lock when its next run is due. Renewals would otherwise hide a run that hangs.

use super::LeaseInner;
use super::job_run::run_time;
use crate::schedule::Schedule;
use crate::telemetry::{STUCK_LINES, log, report};

/// Logs a warning if a job without `max_hold` is still running when its next run is due. The renewer calls this
/// function, so the warning appears even while the body blocks its thread.
pub(super) fn warn_of_overrun(lease: &LeaseInner) {
    let elapsed = run_time(lease);
    let next_due = match lease.plan.schedule() {
        _ if lease.plan.lock.max_hold.is_some() => return,
        Some(Schedule::Every(period)) if elapsed > period => None,
        // The due time alone is not enough, because a healthy run that starts late can also pass it.
        Some(Schedule::Cron(window)) if elapsed > window.period() => Some(window.next),
        _ => return,
    };
    let name = lease.name();
    let wall_clock = lease.context().wall_clock.clone();
    report(move || {
        // Read the clock here, because the renewing thread only gets an estimate of a user's clock.
        let is_overdue = next_due.is_none_or(|due| wall_clock.now() > due);
        if is_overdue && let Some(left_out) = STUCK_LINES.may_log(name, "own run") {
            log!(
                warn,
                name,
                ?elapsed,
                left_out,
                "job is still running although its next run is due; set max_hold to cancel a run that hangs"
            );
        }
    });
}
