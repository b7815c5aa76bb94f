//! The value that identifies a run, and how long its record is kept.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Identifies one run of a job: a timestamp or a non-negative integer that increases from run to run.
///
/// Convert other timestamp types, such as `chrono`'s `DateTime`, to [`SystemTime`] first.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Tick {
    /// The tick's value, or `None` if it is negative or out of range.
    pub(crate) number: Option<u64>,
    /// Whether `number` is a Unix timestamp in milliseconds.
    pub(super) is_timestamp: bool,
    /// Whether the timestamp had a sub-millisecond part, which suggests that it was read from a clock.
    pub(crate) is_from_clock: bool,
    /// How long the nodes keep this tick's last-run record.
    pub(super) retention: Duration,
    /// Whether they keep it for at least [`LONG_TICK_RETENTION`], which inner jobs do not inherit.
    pub(super) is_kept_long: bool,
}

impl Tick {
    /// Whether the same value may stand for a later run too, as a month does. Its record must then expire soon.
    pub(super) fn can_recur(self) -> bool {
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
            ..Self::from(0)
        }
    }
}

/// The minimum retention of the last-run record of a job with `tick` or `cron`, and of the empty record that replaces a
/// last run when an operator clears it. It exceeds a week, so that a weekly job finds its last run.
pub(crate) const TICK_RETENTION: Duration = Duration::from_hours(8 * 24);

/// Numbers from here on are taken to increase forever. It lies between `MMYYYY`, which does not, and `YYYYMM`.
const FIRST_UNIQUE_NUMBER: u64 = 200_000;

/// The minimum retention of a tick that cannot recur: in the database, and on the nodes if its job has a single key. It is
/// long enough for a yearly job.
pub(crate) const LONG_TICK_RETENTION: Duration = Duration::from_hours(400 * 24);
