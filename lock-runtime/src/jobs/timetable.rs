//! Computes the catch-up windows of `cron` jobs, and the time at which a job becomes overdue.

use std::time::{Duration, SystemTime};

use crate::context::Context;
use crate::options::{LockOptions, Timetable};
use crate::quorum::{CatchUpWindow, Schedule};
use crate::util::wall_clock::{WallClock, after, span};

/// The minimum time that an `every` job with a long period gets to succeed before it is reported as overdue. For an
/// `every` job with no known success, it is the maximum instead.
const OVERDUE_MARGIN: Duration = Duration::from_hours(1);

const MAX_DELAY: Duration = Duration::from_secs(1);

impl CatchUpWindow {
    pub(crate) fn is_open(&self, now: SystemTime) -> bool {
        (self.due..self.closes).contains(&now)
    }

    /// Returns the longest random delay between the due time and the call of `repeat`. A manager for tests stays exact.
    pub(crate) fn longest_delay(&self, context: &Context) -> Duration {
        if context.test_mode.is_some() {
            return Duration::ZERO;
        }
        MAX_DELAY.min(span(self.due, self.closes) / 60)
    }
}

impl Timetable {
    /// Returns the window of the latest due time at or before `time`, even if that window has closed. Returns `None` if
    /// `time` is outside the calendar's range.
    pub(crate) fn at(&self, time: SystemTime) -> Option<CatchUpWindow> {
        self.window(self.calendar.last(time)?)
    }

    /// Returns the window of the first due time after `time`.
    pub(crate) fn after(&self, time: SystemTime) -> Option<CatchUpWindow> {
        self.window(self.calendar.next(time)?)
    }

    /// Returns the window that is open at `now`, or else the next one.
    pub(crate) fn upcoming(&self, now: SystemTime) -> Option<CatchUpWindow> {
        self.at(now)
            .filter(|window| window.is_open(now))
            .or_else(|| self.after(now))
    }

    fn window(&self, due: SystemTime) -> Option<CatchUpWindow> {
        let next = self.calendar.next(due)?;
        Some(CatchUpWindow {
            due,
            closes: after(due, self.catch_up.min(span(due, next))),
            next,
            after_next: self.calendar.next(next)?,
        })
    }
}

impl LockOptions {
    /// Returns the length of the interval in which the job's next run may start: its period or its catch-up window.
    /// Returns `None` if there is no such limit.
    pub(crate) fn start_window_length(&self, clock: &WallClock) -> Option<Duration> {
        self.schedule.and_then(Schedule::period).or_else(|| {
            let window = self.timetable()?.upcoming(clock.now())?;
            Some(span(window.due, window.closes))
        })
    }

    /// Makes a `cron` job always due, by keeping each catch-up window open until the next due time.
    pub(crate) fn make_always_due(&mut self) {
        if let Some(Ok(timetable)) = self.cron.as_deref_mut() {
            timetable.catch_up = Duration::MAX;
        }
    }

    /// Returns when the job becomes overdue unless it succeeds again. `age` and `due` describe its last success.
    /// Returns `None` for a `tick` job.
    pub(crate) fn overdue_after(
        &self,
        age: Duration,
        due: Option<SystemTime>,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let success = now.checked_sub(age)?;
        if let Some(Schedule::Every(every)) = self.schedule {
            // Add a margin to the period, because the last run may have been early and the next one needs time to
            // finish.
            return success
                .checked_add(every.saturating_add(every.min(OVERDUE_MARGIN).max(every / 4)));
        }
        Some(self.timetable()?.after(due.unwrap_or(success))?.closes)
    }

    /// Returns when a job with no known success becomes overdue, counting from `now`.
    pub(crate) fn first_overdue(&self, now: SystemTime) -> Option<SystemTime> {
        match self.schedule {
            Some(Schedule::Every(every)) => {
                now.checked_add(every.saturating_mul(2).min(OVERDUE_MARGIN))
            }
            _ => Some(self.timetable()?.upcoming(now)?.closes),
        }
    }
}
