//! When a job with `cron` may begin, and when a job is overdue.

use std::time::{Duration, SystemTime};

use crate::options::{LockOptions, Timetable};
use crate::quorum::{Schedule, Window};
use crate::util::wall_clock::{WallClock, after, span};

/// A job with a long period is not overdue for this time after it became due.
const TIME_TO_SUCCEED: Duration = Duration::from_secs(3600);

impl Window {
    pub(crate) fn is_open(&self, now: SystemTime) -> bool {
        (self.due..self.closes).contains(&now)
    }
}

impl Timetable {
    /// The window of the last due time. It may be closed. `None`: the time is outside of the calendar.
    pub(crate) fn at(&self, time: SystemTime) -> Option<Window> {
        self.window(self.calendar.last(time)?)
    }

    /// The window of the first due time after this time.
    pub(crate) fn after(&self, time: SystemTime) -> Option<Window> {
        self.window(self.calendar.next(time)?)
    }

    /// The window that is open, or the next one.
    pub(crate) fn upcoming(&self, now: SystemTime) -> Option<Window> {
        self.at(now)
            .filter(|window| window.is_open(now))
            .or_else(|| self.after(now))
    }

    fn window(&self, due: SystemTime) -> Option<Window> {
        let next = self.calendar.next(due)?;
        Some(Window {
            due,
            closes: after(due, self.catch_up.min(span(due, next))),
            next,
            after_next: self.calendar.next(next)?,
        })
    }
}

impl LockOptions {
    /// For how long the next run of a job may begin. `None`: it has no such limit.
    pub(crate) fn time_to_begin(&self, clock: &WallClock) -> Option<Duration> {
        self.schedule.and_then(Schedule::period).or_else(|| {
            let window = self.timetable()?.upcoming(clock.now())?;
            Some(span(window.due, window.closes))
        })
    }

    /// Each due time of `cron` stays open until the next one.
    pub(crate) fn make_due(&mut self) {
        if let Some(Ok(timetable)) = self.cron.as_deref_mut() {
            timetable.catch_up = Duration::MAX;
        }
    }

    /// When a job is overdue if it does not succeed again. `age` and `due` are those of its last success.
    pub(crate) fn overdue_after(
        &self,
        age: Duration,
        due: Option<SystemTime>,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let success = now.checked_sub(age)?;
        if let Some(Schedule::Every(every)) = self.schedule {
            // The last run may have been early, and the next one takes time.
            return success
                .checked_add(every.saturating_add(every.min(TIME_TO_SUCCEED).max(every / 4)));
        }
        Some(self.timetable()?.after(due.unwrap_or(success))?.closes)
    }

    /// When a job is overdue if no success is known now.
    pub(crate) fn first_overdue(&self, now: SystemTime) -> Option<SystemTime> {
        match self.schedule {
            Some(Schedule::Every(every)) => {
                now.checked_add(every.saturating_mul(2).min(TIME_TO_SUCCEED))
            }
            _ => Some(self.timetable()?.upcoming(now)?.closes),
        }
    }
}
