//! When a job is overdue. The alert waits until a run can no longer start, whereas `lockctl` shows a late run early:
//!
//! | rule | `cron` | `every` | `every`, without a success |
//! |---|---|---|---|
//! | the metric and its alert | when the catch-up window closes | after the period and a margin | after two periods, or an hour |
//! | `list` and `inspect` | a minute after the due time | after two periods | after two periods |

use std::time::{Duration, SystemTime};

use super::{Schedule, Timetable};
use crate::error::LastRun;

/// The minimum time that an `every` job with a long period gets to succeed before the alert. For an `every` job with no
/// known success, it is the maximum instead.
const ALERT_MARGIN: Duration = Duration::from_hours(1);

/// How long after its due time a `cron` job is listed as overdue.
const CRON_MARGIN: Duration = Duration::from_mins(1);

/// After how many periods without a success an `every` job is overdue.
const PERIODS: u32 = 2;

/// Returns when the alert fires, unless the job succeeds again. `success` is the time of its last success, and `due` that
/// run's due time. Returns `None` for a `tick` job.
pub(crate) fn alert_after(
    period: Option<Duration>,
    timetable: Option<&Timetable>,
    success: SystemTime,
    due: Option<SystemTime>,
) -> Option<SystemTime> {
    let Some(every) = period else {
        return Some(timetable?.after(due.unwrap_or(success))?.closes);
    };
    // Add a margin to the period, because the last run may have been early and the next one needs time to finish.
    success.checked_add(every.saturating_add(every.min(ALERT_MARGIN).max(every / 4)))
}

/// Returns when the alert fires for a job with no known success, counting from `now`.
pub(crate) fn first_alert(
    period: Option<Duration>,
    timetable: Option<&Timetable>,
    now: SystemTime,
) -> Option<SystemTime> {
    match period {
        Some(every) => now.checked_add(every.saturating_mul(PERIODS).min(ALERT_MARGIN)),
        None => Some(timetable?.upcoming(now)?.closes),
    }
}

/// Returns when a job that is scheduled `now` is listed as overdue, unless it succeeds.
pub(crate) fn first_listed(schedule: Schedule, now: SystemTime) -> Option<SystemTime> {
    match schedule {
        Schedule::Every(period) => now.checked_add(period.saturating_mul(PERIODS)),
        Schedule::Cron(window) if window.is_open(now) => window.due.checked_add(CRON_MARGIN),
        Schedule::Cron(window) => window.next.checked_add(CRON_MARGIN),
        Schedule::Tick(_) => None,
    }
}

/// Whether the `last` success no longer keeps its job from being listed as overdue. `period` is that run's, or zero.
pub(crate) fn is_outdated(last: &LastRun, period: Duration, now: SystemTime) -> bool {
    let cron_overdue = last.next_due.and_then(|due| due.checked_add(CRON_MARGIN));
    cron_overdue.is_some_and(|it| it < now)
        || !period.is_zero() && last.age > period.saturating_mul(PERIODS)
}
