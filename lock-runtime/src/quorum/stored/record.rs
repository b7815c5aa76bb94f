//! How often a job may succeed, and the record that a successful run leaves.
//!
//! For `every`, the record shows when the period began. It counts until nine tenths of the period are over, so that a
//! timer may be a little early. The next period begins one `every` after this one began, not after its run. Otherwise
//! the periods would get shorter if many processes have timers that ring at different moments. If the run was late by
//! more than a tenth, the next period begins with that run.

mod clear;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::jobs::timetable::Window;
use crate::node::{Counts, EARLY, Job, Kept, KeptRecord, LockOwner, Order, Record};
use crate::quorum::grant::Grant;
use crate::quorum::rules::fence::Block;
use crate::util::wall_clock::span;

/// See the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    Every(Duration),
    Tick(Tick),
    /// The due time is the tick.
    Cron(Window),
}

/// A tick of a job: a time, or a whole number that is not negative. Each tick is larger than the ones before.
///
/// Other types of time convert into a [`SystemTime`] first, for example the `DateTime` of `chrono`.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Tick {
    /// `None`: it is negative.
    pub(crate) number: Option<u64>,
    /// The number is a time in milliseconds since 1970.
    is_time: bool,
    /// The time had digits below a millisecond, as a clock gives them.
    pub(crate) is_from_clock: bool,
}

impl PartialEq for Tick {
    fn eq(&self, other: &Tick) -> bool {
        (self.number, self.is_time) == (other.number, other.is_time)
    }
}

macro_rules! numbers_are_ticks {
    ($($number:ty),+) => {$(
        impl From<$number> for Tick {
            fn from(number: $number) -> Self {
                Self {
                    number: number.try_into().ok(),
                    is_time: false,
                    is_from_clock: false,
                }
            }
        }
    )+};
}

numbers_are_ticks!(i32, i64, u32, u64);

impl From<SystemTime> for Tick {
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).ok();
        Self {
            number: since.and_then(|since| since.as_millis().try_into().ok()),
            is_time: true,
            is_from_clock: since.is_some_and(|since| since.subsec_nanos() % 1_000_000 != 0),
        }
    }
}

/// How long the nodes keep the record of a tick, or an empty record. It is longer than a week, so that a weekly job finds
/// its last run.
const TICK_LIFE: Duration = Duration::from_secs(8 * 24 * 3600);

/// The shortest time for which the nodes keep the record of a period. Operators can look at it for so long.
const SHORTEST_LIFE: Duration = Duration::from_secs(24 * 3600);

impl Schedule {
    /// What the nodes have to look for.
    pub(crate) fn job(self) -> Job {
        Job {
            tick: self.tick().and_then(|tick| tick.number).unwrap_or(0),
            counts: match self {
                Self::Every(every) => Counts::For(every.saturating_sub(every / EARLY)),
                Self::Tick(_) | Self::Cron(_) => Counts::Always,
            },
            is_time: self.due().is_some(),
            life: self.life(),
        }
    }

    fn tick(self) -> Option<Tick> {
        match self {
            Self::Every(_) => None,
            Self::Tick(tick) => Some(tick),
            Self::Cron(window) => Some(window.due.into()),
        }
    }

    /// The tick, if it is a time.
    pub(crate) fn due(self) -> Option<SystemTime> {
        let millis = self.tick().filter(|tick| tick.is_time)?.number?;
        UNIX_EPOCH.checked_add(Duration::from_millis(millis))
    }

    /// From the beginning of a run until the end of its period. `last`: the record before this run.
    pub(crate) fn rest_of_period(every: Duration, last: Option<&KeptRecord>) -> Duration {
        let schedule = Self::Every(every);
        every
            .saturating_add(schedule.life())
            .saturating_sub(schedule.after_begin(last, Duration::ZERO))
    }

    /// How long the nodes keep the record after the run.
    fn life(self) -> Duration {
        match self {
            Self::Every(every) => every.saturating_mul(2).max(SHORTEST_LIFE),
            Self::Tick(_) => TICK_LIFE,
            Self::Cron(window) => {
                let two_periods = span(window.due, window.after_next);
                two_periods.saturating_add(two_periods / 8).max(TICK_LIFE)
            }
        }
    }

    /// From the beginning of the period until the nodes delete the record. `run`: how long the run took.
    fn after_begin(self, last: Option<&KeptRecord>, run: Duration) -> Duration {
        let life = self.life().saturating_add(run);
        let (Self::Every(every), Some(last)) = (self, last) else {
            return life;
        };
        let since_begin = last.since_begin();
        let is_on_time = since_begin.abs_diff(every) <= every / EARLY;
        if !is_on_time {
            return life;
        }
        life.saturating_add(since_begin).saturating_sub(every)
    }

    /// `last`: the record before this run, when the run began. `run`: how long it took.
    fn record(
        self,
        last: Option<&KeptRecord>,
        run: Duration,
        (cleared, token): (u64, u64),
        owner: LockOwner,
    ) -> Record {
        Record {
            order: Order {
                cleared,
                tick: match self {
                    // The service may have used `tick` before.
                    Self::Every(_) => last.map_or(0, |last| last.record.order.tick),
                    Self::Tick(_) | Self::Cron(_) => self.job().tick,
                },
                token,
            },
            after_begin: self.after_begin(last, run),
            after_success: self.life(),
            every: match self {
                Self::Every(every) => every,
                Self::Tick(_) | Self::Cron(_) => Duration::ZERO,
            },
            owner,
        }
    }
}

impl Grant {
    /// The run has succeeded. The release will leave its record.
    pub(crate) fn succeed(&mut self, schedule: Schedule) {
        let run = self
            .quorum
            .runtime
            .now()
            .saturating_duration_since(self.sent);
        let tokens = (self.cleared, self.last_token());
        let owner = self.owner.token.owner();
        let record = schedule.record(self.last_run.as_ref(), run, tokens, owner);
        self.leave(Kept::Run(KeptRecord::new(record)));
    }

    /// An operator clears the last run. The release will leave an empty record.
    pub(super) fn clear(&mut self) {
        let replaced = self
            .last_run
            .as_ref()
            .map_or(Duration::ZERO, |run| run.left);
        self.leave(Kept::Run(KeptRecord::new(Record::empty(
            self.last_token(),
            replaced,
        ))));
    }

    /// Nodes store the last token of the block.
    fn last_token(&self) -> u64 {
        self.fence.map_or(0, Block::last)
    }
}
