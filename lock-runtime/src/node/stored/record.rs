//! The last-run record of a job. A successful run stores it next to the lock. It outlives the lock, so the next caller
//! can tell that the job is done.
//!
//! A server stores `<cleared><tick><token> <after_begin> <after_success> <every> <owner>`:
//!
//! | field | meaning |
//! |---|---|
//! | `cleared`, `tick`, `token` | 20 digits each, see [`Order`]. A cleared record has an empty owner. With `cron`, the next due time may follow in 20 more digits. |
//! | `after_begin`, `after_success` | The key expires this many milliseconds after the period began, and after the run succeeded. |
//! | `every` | The period in milliseconds, or 0. |

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use crate::error::LastRun;

use crate::node::{LockOwner, NodeError};

/// A run may start early by its period divided by this number, because timers are imprecise.
pub(crate) const EARLY_DIVISOR: u32 = 10;

/// How far a timestamp tick may be ahead of a node's clock.
pub(crate) const MAX_AHEAD: Duration = Duration::from_secs(10);

/// The fields that determine which of two last-run records is later.
///
/// An operator clears a record by overwriting it with an empty one. Clearing takes the lock like a run, so it has its
/// own fencing token. Earlier runs have smaller tokens and no longer count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Order {
    /// The fencing token with which the record was last cleared, as far as this run knows, or 0 if it never was.
    pub(crate) cleared: u64,
    pub(crate) tick: u64,
    /// The run's fencing token. In a cleared record, it equals `cleared`.
    pub(crate) token: u64,
}

impl Order {
    pub(crate) fn of_clearing(token: u64) -> Self {
        Self {
            cleared: token,
            tick: 0,
            token,
        }
    }

    /// Whether a record with this order overwrites a stored record with the order `other`.
    fn replaces(self, other: Self) -> bool {
        let is_later = (self.tick, self.token) > (other.tick, other.token);
        self.cleared >= other.token || self.token > other.cleared && is_later
    }
}

/// The contents of a last-run record, without the remaining TTL, which differs between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) order: Order,
    /// The time from the start of the run's period until the record expires.
    pub(crate) after_begin: Duration,
    /// The time from the run's success until the record expires.
    pub(crate) after_success: Duration,
    /// The period of an `every` job, or zero for other jobs.
    pub(crate) every: Duration,
    /// The next due time of a `cron` job in Unix milliseconds, or zero for other jobs.
    pub(crate) next_due: u64,
    /// The owner of the lock during the run. Empty if an operator has cleared the record.
    pub(crate) owner: LockOwner,
}

/// A last-run record and its remaining TTL on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredRecord {
    pub(crate) record: Arc<Record>,
    pub(crate) left: Duration,
}

impl StoredRecord {
    /// Wraps a newly created record, whose full TTL remains.
    pub(crate) fn new(record: Record) -> Self {
        Self {
            left: record.after_success,
            record: Arc::new(record),
        }
    }

    /// How long ago the run's period began. Zero if the run was early and its period has not begun yet.
    pub(crate) fn since_begin(&self) -> Duration {
        self.record.after_begin.saturating_sub(self.left)
    }

    /// Returns the time left until `after_begin` has elapsed since the start of the run's period. After an early run,
    /// that start may still be in the future.
    pub(crate) fn until(&self, after_begin: Duration) -> Duration {
        self.left
            .saturating_add(after_begin)
            .saturating_sub(self.record.after_begin)
    }

    /// Returns a copy with `ttl` as its remaining TTL, or `None` if that would add at most a sixteenth of `ttl`. The
    /// record's age is preserved, as in `acquire_job.lua`.
    pub(crate) fn extended(&self, ttl: Duration) -> Option<Self> {
        let added = ttl.saturating_sub(self.left);
        (added > ttl / 16).then(|| Self {
            left: ttl,
            record: Arc::new(Record {
                after_begin: self.record.after_begin.saturating_add(added),
                after_success: self.record.after_success.saturating_add(added),
                ..Record::clone(&self.record)
            }),
        })
    }

    /// How long ago the run succeeded.
    fn age(&self) -> Duration {
        self.record.after_success.saturating_sub(self.left)
    }
}

/// Merges the records of several nodes. Returns the fencing token with which the record was last cleared (0 if never),
/// and the latest run since then.
pub(crate) fn latest<'a>(
    records: impl Iterator<Item = &'a StoredRecord> + Clone,
) -> (u64, Option<&'a StoredRecord>) {
    let cleared = records.clone().map(|stored| stored.record.order.cleared);
    let cleared = cleared.max().unwrap_or(0);
    let runs = records.filter(|stored| stored.record.order.token > cleared);
    let last = runs.max_by_key(|stored| (stored.record.order.tick, stored.record.order.token));
    (cleared, last)
}

impl From<&StoredRecord> for LastRun {
    fn from(stored: &StoredRecord) -> Self {
        let Record {
            every, next_due, ..
        } = *stored.record;
        let counts_for = every.saturating_sub(every / EARLY_DIVISOR);
        Self {
            age: stored.age(),
            owner: stored.record.owner.clone(),
            tick: stored.record.order.tick,
            due_in: (!every.is_zero()).then(|| stored.until(counts_for)),
            next_due: UNIX_EPOCH
                .checked_add(Duration::from_millis(next_due))
                .filter(|_| next_due > 0),
        }
    }
}

/// The criteria by which a node decides from the last-run record whether a job is done, before it grants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Job {
    /// The tick to run. Only a record of this tick or a later one can show the job as done. Always 0 for `every`.
    pub(crate) tick: u64,
    pub(crate) validity: RecordValidity,
    /// Whether the tick is a timestamp in Unix milliseconds.
    pub(crate) is_timestamp: bool,
    /// The approximate minimum TTL to which the node extends the record if the job is done.
    pub(crate) retention: Duration,
}

/// For how long a last-run record shows its job as done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordValidity {
    Always,
    /// The record counts for this long after the start of its period. It is ignored if that start is far in the future,
    /// which means that the node's clock was set back.
    For(Duration),
    /// The record is ignored, so that an operator can take the lock to clear it.
    Never,
}

impl Job {
    pub(crate) fn is_done(&self, stored: &StoredRecord) -> bool {
        let is_valid = match self.validity {
            RecordValidity::Always => true,
            RecordValidity::For(time) => {
                let until_begin = stored.left.saturating_sub(stored.record.after_begin);
                stored.since_begin() < time && until_begin < time / 4
            }
            RecordValidity::Never => false,
        };
        is_valid && !stored.record.was_cleared() && stored.record.order.tick >= self.tick
    }
}

/// The width to which the numbers of an [`Order`] are zero-padded, so that servers can compare them as strings.
const ORDER_DIGITS: usize = 20;

/// The exclusive upper bound for stored fencing tokens, which no realistic clock reaches. A record with a token at or
/// above it is treated as unreadable, because clearing that record would need an even larger token.
pub(crate) const TOKEN_LIMIT: u64 = 9_007_000_000_000_000;

/// Parses a decimal number that consists only of digits. Unlike `str::parse`, this rejects a leading `+`.
pub(super) fn parse_digits(digits: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(digits).ok()?;
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

impl Record {
    /// Whether this is the empty record that an operator writes to clear the last run.
    pub(crate) fn was_cleared(&self) -> bool {
        self.order.token == self.order.cleared
    }

    /// Whether this record overwrites `other` on a node.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        self.order.replaces(other.order)
    }

    /// Encodes the record in the stored format, which the Lua scripts also parse.
    pub(crate) fn text(&self) -> Vec<u8> {
        let Order {
            cleared,
            tick,
            token,
        } = self.order;
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let [begin, success, every] =
            [self.after_begin, self.after_success, self.every].map(millis);
        let mut text = format!("{cleared:020}{tick:020}{token:020}");
        // The due time is optional in the stored format, and does not affect the order of records.
        text.extend((self.next_due > 0).then(|| format!("{:020}", self.next_due)));
        let mut text = format!("{text} {begin} {success} {every} ").into_bytes();
        text.extend_from_slice(&self.owner.0);
        text
    }

    pub(crate) fn read(text: &[u8]) -> Result<Self, NodeError> {
        Self::parse(text).ok_or_else(|| {
            NodeError::unusable("another program has written to the key of the last run")
        })
    }

    /// Parses the stored format. Must accept the same values as `scripts/shared/record.lua`.
    fn parse(text: &[u8]) -> Option<Self> {
        let mut words = text.splitn(5, |byte| *byte == b' ');
        let (order, _) = words.next()?.as_chunks::<ORDER_DIGITS>();
        let mut order = order.iter().map(|digits| parse_digits(digits));
        let mut times = words
            .by_ref()
            .take(3)
            .map(|time| parse_digits(time).filter(|_| time.len() <= 18));
        let mut time = || times.next().flatten().map(Duration::from_millis);
        Some(Self {
            order: Order {
                cleared: order.next()?.filter(|token| *token < TOKEN_LIMIT)?,
                tick: order.next()??,
                token: order.next()?.filter(|token| *token < TOKEN_LIMIT)?,
            },
            next_due: order.next().flatten().unwrap_or(0),
            after_begin: time()?,
            after_success: time()?,
            every: time()?,
            owner: LockOwner(words.next()?.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let record = Record {
            next_due: 0,
            order: Order {
                cleared: 1,
                tick: u64::MAX,
                token: TOKEN_LIMIT - 1,
            },
            after_begin: Duration::from_millis(5),
            after_success: Duration::from_secs(1 << 41),
            every: Duration::ZERO,
            owner: LockOwner((*b"0123 pod a\n").into()),
        };
        let read = Record::read(&record.text()).expect("a record");
        assert_eq!(read.order, record.order);
        assert_eq!(read.owner, record.owner);
        assert_eq!(read.after_begin, record.after_begin);
        assert!(read.after_success > Duration::from_secs(1 << 40));
        for text in ["", " ", "1 2 3 4 5", "x", "00000000000000000000 1 1 1 a"] {
            assert!(Record::read(text.as_bytes()).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_later_run_or_clearing_replaces_a_record() {
        let run = |cleared, tick, token| Order {
            cleared,
            tick,
            token,
        };
        let clearing = Order::of_clearing;
        for (later, earlier) in [
            (run(0, 2, 5), run(0, 1, 9)),
            (run(0, 1, 9), run(0, 1, 5)),
            (clearing(10), run(0, 7, 9)),
            // This run did not see that the record was cleared, because the empty record reached too few nodes.
            (run(0, 1, 11), clearing(10)),
            (run(10, 1, 11), run(0, 7, 9)),
            (clearing(12), run(10, 1, 11)),
        ] {
            assert!(later.replaces(earlier), "{later:?} {earlier:?}");
            assert!(!earlier.replaces(later), "{earlier:?} {later:?}");
        }
    }

    #[test]
    fn text_has_the_order_of_the_numbers() {
        let text = |cleared, tick, token| {
            let record = Record {
                next_due: 0,
                order: Order {
                    cleared,
                    tick,
                    token,
                },
                after_begin: Duration::ZERO,
                after_success: Duration::ZERO,
                every: Duration::ZERO,
                owner: LockOwner(Box::default()),
            };
            record.text()[..3 * ORDER_DIGITS].to_vec()
        };
        let rising = [
            text(0, 0, 0),
            text(0, 0, 9),
            text(0, 0, 10),
            text(0, 2, 1),
            text(0, 11, 0),
            text(0, u64::MAX, 5),
            text(1, 0, 0),
        ];
        assert!(rising.is_sorted());
    }
}
