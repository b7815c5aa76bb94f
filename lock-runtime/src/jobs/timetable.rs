//! When a job with `cron` may begin. The calendar is behind a trait, so that only its module needs the feature.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::util::wall_clock::{after, span};

/// The due times of a job. They are whole seconds.
pub(crate) trait Calendar:
    fmt::Debug + fmt::Display + Send + Sync + std::panic::RefUnwindSafe
{
    /// The last due time that is not later than this time.
    fn last(&self, time: SystemTime) -> Option<SystemTime>;

    /// The first due time that is later than this time.
    fn next(&self, time: SystemTime) -> Option<SystemTime>;

    #[cfg(feature = "cron")]
    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String>;
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub(crate) struct Timetable {
    pub(crate) calendar: Arc<dyn Calendar>,
    pub(crate) catch_up: Duration,
}

/// The time in which the run for one due time may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    pub(crate) due: SystemTime,
    /// The end of `catch_up`, or the next due time if that is earlier.
    pub(crate) closes: SystemTime,
    pub(crate) next: SystemTime,
    /// The due time after the next one.
    pub(crate) after_next: SystemTime,
}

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
