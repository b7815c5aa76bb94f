//! The due times and catch-up windows of a `cron` job.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::error::LastRun;
use crate::util::wall_clock::{after, span};

/// Computes a job's due times, which fall on whole seconds. It is a trait so that only the implementing module needs
/// the `cron` feature.
pub(crate) trait Calendar:
    fmt::Debug + fmt::Display + Send + Sync + std::panic::RefUnwindSafe
{
    /// Returns the latest due time at or before `time`.
    fn last(&self, time: SystemTime) -> Option<SystemTime>;

    /// Returns the first due time after `time`.
    fn next(&self, time: SystemTime) -> Option<SystemTime>;

    /// Whether it names every month, but only days that some months lack.
    fn skips_short_months(&self) -> bool;

    #[cfg(feature = "cron")]
    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String>;
}

/// The options of `cron`.
#[derive(Clone, Debug)]
pub(crate) struct Timetable {
    pub(crate) calendar: Arc<dyn Calendar>,
    pub(crate) catch_up: Duration,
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

    /// Whether a run was made with these due times, as far as its record shows.
    pub(crate) fn has_made(&self, run: &LastRun) -> bool {
        let window = run.due().and_then(|due| self.at(due));
        window.is_some_and(|it| (Some(it.due), Some(it.next)) == (run.due(), run.next_due))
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

/// The interval in which the run for one due time may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CatchUpWindow {
    pub(crate) due: SystemTime,
    /// The end of `catch_up`, or the next due time if that is earlier. A rerun request can extend it up to `next`.
    pub(crate) closes: SystemTime,
    pub(crate) next: SystemTime,
    /// The due time after the next one.
    pub(crate) after_next: SystemTime,
}

impl CatchUpWindow {
    pub(crate) fn is_open(&self, now: SystemTime) -> bool {
        (self.due..self.closes).contains(&now)
    }

    /// The shorter of the next two intervals, so that a gap such as a weekend does not count.
    pub(crate) fn period(&self) -> Duration {
        span(self.due, self.next).min(span(self.next, self.after_next))
    }
}
