//! Computes when a job becomes overdue.

use std::time::{Duration, SystemTime};

use crate::options::Plan;
use crate::quorum::Schedule;

/// The minimum time that an `every` job with a long period gets to succeed before it is reported as overdue. For an
/// `every` job with no known success, it is the maximum instead.
const OVERDUE_MARGIN: Duration = Duration::from_hours(1);

impl Plan {
    /// Returns when the job becomes overdue unless it succeeds again. `age` and `due` describe its last success.
    /// Returns `None` for a `tick` job.
    pub(crate) fn overdue_after(
        &self,
        age: Duration,
        due: Option<SystemTime>,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let success = now.checked_sub(age)?;
        if let Some(Schedule::Every(every)) = self.schedule() {
            // Add a margin to the period, because the last run may have been early and the next one needs time to
            // finish.
            return success
                .checked_add(every.saturating_add(every.min(OVERDUE_MARGIN).max(every / 4)));
        }
        Some(self.timetable()?.after(due.unwrap_or(success))?.closes)
    }

    /// Returns when a job with no known success becomes overdue, counting from `now`.
    pub(crate) fn first_overdue(&self, now: SystemTime) -> Option<SystemTime> {
        match self.schedule() {
            Some(Schedule::Every(every)) => {
                now.checked_add(every.saturating_mul(2).min(OVERDUE_MARGIN))
            }
            _ => Some(self.timetable()?.upcoming(now)?.closes),
        }
    }
}
