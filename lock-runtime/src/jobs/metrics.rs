//! The metrics that both a job's call and `repeat` update.

use crate::error::LastRun;
use crate::manager::ManagerInner;
use crate::options::Plan;
use crate::schedule::overdue;

/// Updates the job's last-success and overdue metrics from a last-run record.
pub(super) fn note_success(manager: &ManagerInner, plan: &Plan, last: &LastRun) {
    let metrics = manager.meters.of(plan.lock.name);
    metrics.succeeded(last.age);
    metrics.overdue(|| {
        let success = manager.context.wall_clock.now().checked_sub(last.age)?;
        overdue::alert_after(plan.period(), plan.timetable(), success, last.due())
    });
}
