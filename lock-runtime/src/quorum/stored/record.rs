//! Job schedules, and the last-run record that a successful run stores.
//!
//! For `every`, the record shows when the period began. It blocks further runs for nine tenths of the period, which
//! allows a timer to fire slightly early. The next period begins one `every` after this one began, rather than when its
//! run starts. Otherwise, periods would shrink when many processes have timers that fire at different times. If a run
//! is late by more than a tenth of the period, the new period begins with that run.
//!
//! An operator can clear the last run. Deleting the records would not be enough, because an unreachable node keeps its
//! copy. A *clearing* therefore acts like a run: it acquires the lock and stores an empty record. Its fencing token is
//! larger than those of all earlier runs, which invalidates them (see [`rules::done`](crate::quorum::rules::done)).
//!
//! A record is sent to all nodes, including those that did not grant the lock, and a delayed release never overwrites a
//! newer record. [`job_round`](super::job_round) describes how a later caller finds it.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Found;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{
    EARLY_DIVISOR, Header, Job, LockOwner, Lookup, Order, Record, RecordValidity, RunsUpdate,
    StoredRecord, StoredValue,
};
use crate::quorum::rules::fence::Block;
use crate::quorum::{Grant, Quorum};
use crate::util::wall_clock::span;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    Every(Duration),
    Tick(Tick),
    /// A cron job, which uses its due time as the tick.
    Cron(CatchUpWindow),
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
    /// The shorter of the next two intervals, so that a gap such as a weekend does not count.
    pub(crate) fn period(&self) -> Duration {
        span(self.due, self.next).min(span(self.next, self.after_next))
    }
}

/// Identifies one run of a job: a timestamp or a non-negative integer that increases from run to run.
///
/// Convert other timestamp types, such as `chrono`'s `DateTime`, to [`SystemTime`] first.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Tick {
    /// The tick's value, or `None` if it is negative or out of range.
    pub(crate) number: Option<u64>,
    /// Whether `number` is a Unix timestamp in milliseconds.
    is_timestamp: bool,
    /// Whether the timestamp had a sub-millisecond part, which suggests that it was read from a clock.
    pub(crate) is_from_clock: bool,
    /// How long the nodes keep this tick's last-run record.
    retention: Duration,
    /// Whether they keep it for at least [`LONG_TICK_RETENTION`], which inner jobs do not inherit.
    is_kept_long: bool,
}

impl Tick {
    /// Whether the same value may stand for a later run too, as a month does. Its record must then expire soon.
    fn can_recur(self) -> bool {
        !self.is_timestamp && self.number < Some(FIRST_UNIQUE_NUMBER)
    }
}

impl PartialEq for Tick {
    fn eq(&self, other: &Tick) -> bool {
        (self.number, self.is_timestamp) == (other.number, other.is_timestamp)
    }
}

macro_rules! numbers_are_ticks {
    ($($number:ty),+) => {$(
        impl From<$number> for Tick {
            fn from(number: $number) -> Self {
                Self {
                    number: number.try_into().ok(),
                    is_timestamp: false,
                    is_from_clock: false,
                    retention: TICK_RETENTION,
                    is_kept_long: false,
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
            is_timestamp: true,
            is_from_clock: since.is_some_and(|since| since.subsec_nanos() % 1_000_000 != 0),
            retention: TICK_RETENTION,
            is_kept_long: false,
        }
    }
}

/// The minimum retention of the last-run record of a job with `tick` or `cron`, and of the empty record that replaces a
/// last run when an operator clears it. It exceeds a week, so that a weekly job finds its last run.
const TICK_RETENTION: Duration = Duration::from_hours(8 * 24);

/// Numbers from here on are taken to increase forever. It lies between `MMYYYY`, which does not, and `YYYYMM`.
const FIRST_UNIQUE_NUMBER: u64 = 200_000;

/// The minimum retention of a tick that cannot recur: in the database, and on the nodes if its job has a single key. It is
/// long enough for a yearly job.
pub(crate) const LONG_TICK_RETENTION: Duration = Duration::from_hours(400 * 24);

/// The minimum retention of the record of a job with `every`, so that operators have time to inspect it.
const MIN_PERIOD_RETENTION: Duration = Duration::from_hours(24);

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
    pub(super) fn record(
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

impl Grant {
    /// The job's last successful run at the time the lock was granted.
    pub(crate) fn last_run(&self) -> Option<&StoredRecord> {
        match &self.found {
            Found::Job { last_run, .. } => last_run.as_ref(),
            _ => None,
        }
    }

    /// Marks the run as successful, so that the release stores its last-run record.
    pub(crate) fn succeed(&mut self, schedule: Schedule) {
        let run = self.quorum.context.since(self.sent);
        let cleared = match self.found {
            Found::Job { cleared, .. } => cleared,
            _ => 0,
        };
        let tokens = (cleared, self.last_fencing_token());
        let owner = self.owner.token.owner();
        let record = schedule.record(self.last_run(), run, tokens, owner);
        self.store_on_release(StoredValue::Run(StoredRecord::new(record)));
    }

    /// Makes the release store an empty record, which clears the last run.
    fn clear(&mut self) {
        let replaced = self.last_run().map_or(Duration::ZERO, |run| run.left);
        self.store_on_release(StoredValue::Run(StoredRecord::new(Record::empty(
            self.last_fencing_token(),
            replaced,
        ))));
    }

    /// The last fencing token of the reserved block, which is the one that the nodes store, or 0 without a block.
    fn last_fencing_token(&self) -> u64 {
        self.fence.map_or(0, Block::last)
    }
}

impl Record {
    /// Builds the empty record that clears all runs before `token`. It outlives the records that it replaces, whose
    /// remaining TTL is `replaced`, because an unreachable node may still have them.
    pub(in crate::quorum) fn empty(token: u64, replaced: Duration) -> Self {
        let retention = TICK_RETENTION.saturating_add(replaced);
        Self {
            order: Order::of_clearing(token),
            after_begin: retention,
            after_success: retention,
            every: Duration::ZERO,
            next_due: 0,
            owner: LockOwner(Box::default()),
        }
    }
}

impl Quorum {
    /// Clears the last run on a majority of the nodes. Fails with `Busy` while the job holds its lock.
    pub(crate) async fn clear_record(self: &Arc<Self>, key: &LockKey) -> Result<(), LockError> {
        let job = Job {
            tick: 0,
            validity: RecordValidity::Never,
            is_timestamp: false,
            retention: Duration::ZERO,
        };
        let mut grant = self.acquire_to_clear(key, Lookup::Job(job)).await?;
        if let Some(last) = grant.last_run() {
            self.confirm_success(key, last);
        }
        grant.clear();
        let cleared = grant.release().confirmed().await;
        cleared.map_err(|unconfirmed| {
            let reason =
                "too few lock nodes have confirmed that the last run is cleared; try again";
            LockError::no_quorum(key, reason, unconfirmed.votes)
        })
    }

    /// Marks the run of a record that is about to be cleared as a success, in case its end was not written. The header keeps
    /// an inner job's earlier failures from showing again.
    fn confirm_success(self: &Arc<Self>, key: &LockKey, last: &StoredRecord) {
        let update = RunsUpdate {
            success: Some(last.record.owner.clone()),
            header: Some(Header::after(Some(&last.record.owner))),
            ttl: last.left,
            run: None,
        };
        self.context.lifecycle.unreported_runs.enter();
        let context = Arc::clone(&self.context);
        let awaited = DropGuard::new(context, |it| it.lifecycle.unreported_runs.leave());
        self.update_runs(key, &update, awaited);
    }
}
