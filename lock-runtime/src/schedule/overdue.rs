//! When a job is overdue. A job with `every` has one rule: after its period and a margin, or without a success, after two
//! periods or an hour. For `cron`, the alert waits until the catch-up window has closed, whereas `list` and `inspect` show a
//! job a minute after its due time.

use std::time::{Duration, SystemTime};

use super::{Schedule, Timetable};
use crate::error::LastRun;

/// The minimum time that an `every` job with a long period gets to succeed before the alert. For an `every` job with no
/// known success, it is the maximum instead.
const ALERT_MARGIN: Duration = Duration::from_hours(1);

/// How long after its due time a `cron` job is listed as overdue.
pub(crate) const CRON_MARGIN: Duration = Duration::from_mins(1);

/// Adds a margin to the period, because the last run may have been early and the next one needs time to finish.
fn allowed_gap(every: Duration) -> Duration {
    every.saturating_add(every.min(ALERT_MARGIN).max(every / 4))
}

/// Returns when the alert fires, unless the job succeeds again. `success` is the time of its last success, and `due` that
/// run's due time. Returns `None` for a `tick` job.
pub(crate) fn alert_after(
    period: Option<Duration>,
    timetable: Option<&Timetable>,
    success: SystemTime,
    due: Option<SystemTime>,
) -> Option<SystemTime> {
    match period {
        Some(every) => success.checked_add(allowed_gap(every)),
        None => Some(timetable?.after(due.unwrap_or(success))?.closes),
    }
}

/// Returns when the alert fires for a job with no known success, counting from `now`.
pub(crate) fn first_alert(
    period: Option<Duration>,
    timetable: Option<&Timetable>,
    now: SystemTime,
) -> Option<SystemTime> {
    match period {
        Some(every) => now.checked_add(every.saturating_mul(2).min(ALERT_MARGIN)),
        None => Some(timetable?.upcoming(now)?.closes),
    }
}

/// Returns when a job that is scheduled `now` is listed as overdue, unless it succeeds.
pub(crate) fn first_listed(schedule: Schedule, now: SystemTime) -> Option<SystemTime> {
    match schedule {
        Schedule::Every(period) => first_alert(Some(period), None, now),
        Schedule::Cron(window) if window.is_open(now) => window.due.checked_add(CRON_MARGIN),
        Schedule::Cron(window) => window.next.checked_add(CRON_MARGIN),
        Schedule::Tick(_) => None,
    }
}

/// Returns when a job is listed as overdue after its `last` success, by its current schedule.
pub(crate) fn listed_after(
    period: Option<Duration>,
    timetable: Option<&Timetable>,
    last: &LastRun,
    now: SystemTime,
) -> Option<SystemTime> {
    let success = now.checked_sub(last.age)?;
    match timetable {
        Some(it) => it
            .calendar
            .next(last.due().unwrap_or(success))?
            .checked_add(CRON_MARGIN),
        None => alert_after(period, None, success, None),
    }
}

/// Whether the `last` success no longer keeps its job from being listed as overdue. `period` is that run's, or zero.
pub(crate) fn is_outdated(last: &LastRun, period: Duration, now: SystemTime) -> bool {
    let cron_overdue = last.next_due.and_then(|due| due.checked_add(CRON_MARGIN));
    cron_overdue.is_some_and(|it| it < now) || !period.is_zero() && last.age > allowed_gap(period)
}
