//! The rules of a job's schedule: when a run is due, done, overdue or delayed. They are pure functions of their arguments.
//!
//! For `every`, the last-run record shows when the period began. It blocks further runs for nine tenths of the period, which
//! allows a timer to fire slightly early. The next period begins one `every` after this one began, rather than when its
//! run starts. Otherwise, periods would shrink when many processes have timers that fire at different times. If a run
//! is late by more than a tenth of the period, the new period begins with that run.

mod crashes;
pub(crate) mod overdue;
#[cfg(test)]
mod tests;
mod tick;
mod timetable;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::node::{EARLY_DIVISOR, Job, LockOwner, Order, Record, RecordValidity, StoredRecord};
use crate::util::wall_clock::span;

pub(crate) use crashes::{Crashes, FREE_CRASHES};
pub use tick::Tick;
pub(crate) use tick::{LONG_TICK_RETENTION, TICK_RETENTION};
#[cfg(feature = "cron")]
pub(crate) use timetable::Calendar;
pub(crate) use timetable::{CatchUpWindow, Timetable};

/// The minimum retention of the record of a job with `every`, so that operators have time to inspect it.
const MIN_PERIOD_RETENTION: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    Every(Duration),
    Tick(Tick),
    /// A cron job, which uses its due time as the tick.
    Cron(CatchUpWindow),
}

impl Schedule {
    /// Returns the parameters with which the nodes check whether the job is done.
    pub(crate) fn job(self) -> Job {
        Job {
            tick: self.tick().and_then(|tick| tick.number).unwrap_or(0),
            validity: match self {
                Self::Every(every) => {
                    RecordValidity::For(every.saturating_sub(every / EARLY_DIVISOR))
                }
                Self::Tick(_) | Self::Cron(_) => RecordValidity::Always,
            },
            is_timestamp: self.due().is_some(),
            retention: self.retention(),
        }
    }

    /// Extends a tick's retention to that of the `enclosing` job, which may run again for the same time.
    pub(crate) fn inherit_retention(&mut self, enclosing: Self) {
        if let Self::Tick(tick) = self
            && !tick.can_recur()
        {
            tick.retention = tick.retention.max(match enclosing {
                Self::Tick(outer) => outer.retention,
                _ => enclosing.retention(),
            });
        }
    }

    /// Keeps a tick for [`LONG_TICK_RETENTION`], because a scheduler can pass it until the next one is due.
    pub(crate) fn keep_long(&mut self) {
        if let Self::Tick(tick) = self {
            tick.is_kept_long = !tick.can_recur();
        }
    }

    pub(crate) fn period(self) -> Option<Duration> {
        match self {
            Self::Every(every) => Some(every),
            Self::Tick(_) | Self::Cron(_) => None,
        }
    }

    fn tick(self) -> Option<Tick> {
        match self {
            Self::Every(_) => None,
            Self::Tick(tick) => Some(tick),
            Self::Cron(window) => Some(window.due.into()),
        }
    }

    /// Returns the tick as a timestamp, if it is one.
    pub(crate) fn due(self) -> Option<SystemTime> {
        let millis = self.tick().filter(|tick| tick.is_timestamp)?.number?;
        UNIX_EPOCH.checked_add(Duration::from_millis(millis))
    }

    /// Returns the time from the start of a run to the end of its period. `last` is the previous run's record.
    pub(crate) fn rest_of_period(every: Duration, last: Option<&StoredRecord>) -> Duration {
        let schedule = Self::Every(every);
        every
            .saturating_add(schedule.retention())
            .saturating_sub(schedule.after_begin(last, Duration::ZERO))
    }

    /// How long the nodes keep the record after the run.
    fn retention(self) -> Duration {
        match self {
            Self::Every(every) => every.saturating_mul(2).max(MIN_PERIOD_RETENTION),
            Self::Tick(tick) if tick.is_kept_long => tick.retention.max(LONG_TICK_RETENTION),
            Self::Tick(tick) => tick.retention,
            Self::Cron(window) => {
                let two_periods = span(window.due, window.after_next);
                two_periods
                    .saturating_add(two_periods / 8)
                    .max(TICK_RETENTION)
            }
        }
    }

    /// Returns the time from the start of the period until the record expires. `run` is the run's duration.
    fn after_begin(self, last: Option<&StoredRecord>, run: Duration) -> Duration {
        let retention = self.retention().saturating_add(run);
        let (Self::Every(every), Some(last)) = (self, last) else {
            return retention;
        };
        let since_begin = last.since_begin();
        let is_on_time = since_begin.abs_diff(every) <= every / EARLY_DIVISOR;
        if !is_on_time {
            return retention;
        }
        retention.saturating_add(since_begin).saturating_sub(every)
    }

    /// Builds the record of a successful run that took `run`. `last` is the previous record, as read when the run began.
    pub(crate) fn record(
        self,
        last: Option<&StoredRecord>,
        run: Duration,
        (cleared, token): (u64, u64),
        owner: LockOwner,
    ) -> Record {
        Record {
            order: Order {
                cleared,
                tick: match self {
                    // Keep the previous tick so that this record sorts later, in case the job used `tick` before.
                    Self::Every(_) => last.map_or(0, |last| last.record.order.tick),
                    Self::Tick(_) | Self::Cron(_) => self.job().tick,
                },
                token,
            },
            after_begin: self.after_begin(last, run),
            after_success: self.retention(),
            every: match self {
                Self::Every(every) => every,
                Self::Tick(_) | Self::Cron(_) => Duration::ZERO,
            },
            next_due: match self {
                Self::Cron(window) => Tick::from(window.next).number.unwrap_or(0),
                Self::Every(_) | Self::Tick(_) => 0,
            },
            owner,
        }
    }
}
