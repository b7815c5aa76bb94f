//! When `list` and `inspect` show a job that `repeat` has scheduled as overdue.

use std::time::{Duration, SystemTime};

use super::{Inspection, LockStatus};
use crate::quorum::Schedule;

/// How long after its due time a `cron` job is overdue.
const CRON_MARGIN: Duration = Duration::from_mins(1);

/// After how many periods without a success an `every` job is overdue.
const PERIODS: u32 = 2;

/// Returns when a job that is scheduled now becomes overdue, unless it succeeds.
pub(crate) fn first_overdue(schedule: Schedule, now: SystemTime) -> Option<SystemTime> {
    match schedule {
        Schedule::Every(period) => now.checked_add(period.saturating_mul(PERIODS)),
        Schedule::Cron(window) if window.is_open(now) => window.due.checked_add(CRON_MARGIN),
        Schedule::Cron(window) => window.next.checked_add(CRON_MARGIN),
        Schedule::Tick(_) => None,
    }
}

impl Inspection {
    /// `first` is the [`first_overdue`] of the job's current schedule. The last success can be from an earlier one.
    pub(super) fn add_schedule(&mut self, first: SystemTime, now: SystemTime) {
        let is_success_outdated = self.last_run.as_ref().is_none_or(|last| {
            let cron_overdue = last.next_due.and_then(|due| due.checked_add(CRON_MARGIN));
            cron_overdue.is_some_and(|it| it < now)
                || !self.period.is_zero() && last.age > self.period.saturating_mul(PERIODS)
        });
        self.is_scheduled = true;
        self.is_overdue = first < now && is_success_outdated && self.status() == LockStatus::Free;
    }

    pub(super) fn schedule_text(&self) -> Option<&'static str> {
        let has_run = self.last_run.is_some() || !self.runs.is_empty();
        match (self.is_overdue, self.is_scheduled && !has_run) {
            (true, true) => Some("overdue, and not yet run"),
            (true, false) => Some("overdue"),
            (false, true) => Some("scheduled, but not yet run"),
            (false, false) => None,
        }
    }
}
