//! Reports a job that is called without a scheduler. `lockctl run` hides this module's line, because a crontab calls it.

use crate::options::Plan;
use crate::telemetry::{SETTING_LINES, log, targets};

/// Logs once that a call does not schedule its job. The user's own timer is a valid caller, so this is not a warning.
pub(super) fn report(plan: &Plan) {
    let name = plan.lock.name;
    let has_schedule = plan.timetable().is_some() || plan.period().is_some();
    if has_schedule && SETTING_LINES.may_log(name, "without repeat").is_some() {
        log!(
            info,
            target: targets::WITHOUT_REPEAT,
            name,
            "job called outside `repeat`, so this call runs it at most once; to run it on schedule, spawn `locks.repeat(job)`"
        );
    }
}
