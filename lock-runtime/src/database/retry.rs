//! Decides whether a failed attempt is repeated, at startup and in [`open`](super::tries::open).

use std::time::Duration;

use super::failure::Cause;
use super::limits::RowWait;

/// The minimum time before serialization failures make a call check for locked rows, which can end it with `Busy`. This
/// applies even if `wait` is shorter.
const MIN_CONTENTION_WAIT: Duration = Duration::from_millis(500);

/// The number of retries at startup if the database is locked. In SQLite, each attempt waits for the busy timeout.
pub(super) const MAX_RETRIES: usize = 5;

/// What an attempt knows about table-level locks. PostgreSQL returns the same error for a locked table as for a locked
/// row, but only a locked row means that another caller holds the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableLock {
    Unknown,
    /// The previous attempt may have been blocked by a lock, so this attempt checks whether the table is locked.
    Suspected,
    /// This attempt holds the table lock that writers share, so only row locks can still block it.
    Shared,
}

/// Why an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A `statement_timeout` may have interrupted a wait for a lock.
    Cancelled,
    /// The session failed after the future had not been polled for a long time, so the cause is probably PostgreSQL's
    /// idle timeout and not an outage.
    Idle,
    Other(Cause),
}

impl Failure {
    /// Whether the connection still works, and has a failed transaction that another attempt may get past.
    pub(super) fn needs_rollback(self) -> bool {
        matches!(
            self,
            Self::Cancelled | Self::Other(Cause::Contention | Cause::Locked | Cause::Aborted)
        )
    }
}

/// A failed attempt, and the time limits of its call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) failure: Failure,
    pub(super) table: TableLock,
    pub(super) row_wait: RowWait,
    /// The time since the first attempt began.
    pub(super) waited: Duration,
    /// See [`Limits::max_wait`](super::limits::Limits::max_wait).
    pub(super) max_wait: Duration,
    /// See [`Limits::busy_after`](super::limits::Limits::busy_after).
    pub(super) busy_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Another caller has locked a row.
    Busy,
    /// The call returns the attempt's error.
    Fail,
    Retry {
        table: TableLock,
        /// Whether the next attempt uses [`RowWait::Minimal`].
        only_checks_rows: bool,
    },
}

impl Attempt {
    pub(super) fn next(self) -> Next {
        if self.is_busy() {
            return Next::Busy;
        }
        let is_transient = self.failure.needs_rollback() || self.failure == Failure::Idle;
        if !is_transient || self.is_overdue() && !self.is_undecided() {
            return Next::Fail;
        }
        let table = if self.may_be_busy() {
            TableLock::Suspected
        } else {
            TableLock::Unknown
        };
        Next::Retry {
            table,
            only_checks_rows: self.hides_row_locks(),
        }
    }

    fn is_overdue(self) -> bool {
        self.waited >= self.max_wait
    }

    fn is_busy(self) -> bool {
        let Some(wait) = self.busy_after else {
            return false;
        };
        match self.failure {
            Failure::Other(Cause::Locked) => {
                self.table == TableLock::Shared && (self.waited >= wait || self.is_overdue())
            }
            // The holder committed after this attempt took its snapshot, so the next attempt may find the rows free.
            Failure::Other(Cause::Contention) => self.is_overdue(),
            _ => false,
        }
    }

    /// Neither a statement timeout nor repeated serialization failures show whether a row is locked now, so the next
    /// attempt has to check that.
    fn hides_row_locks(self) -> bool {
        let wait = self.busy_after.unwrap_or(self.max_wait);
        match self.failure {
            Failure::Cancelled => true,
            Failure::Other(Cause::Contention) => self.waited >= wait.max(MIN_CONTENTION_WAIT),
            _ => false,
        }
    }

    fn may_be_busy(self) -> bool {
        let was_locked = self.failure == Failure::Other(Cause::Locked);
        self.busy_after.is_some() && (was_locked || self.hides_row_locks())
    }

    /// Whether one more attempt is needed, even after the deadline, to distinguish a locked row from a locked table, or
    /// a statement timeout from an outage.
    fn is_undecided(self) -> bool {
        self.may_be_busy() && self.table == TableLock::Unknown
            || self.failure == Failure::Cancelled && self.row_wait != RowWait::Minimal
    }
}

#[cfg(test)]
mod tests {
    use super::Failure::{Cancelled, Idle, Other};
    use super::Next::{Busy, Fail};
    use super::TableLock::{Shared, Suspected, Unknown};
    use super::*;

    const LOCKED: Failure = Other(Cause::Locked);
    const CONTENTION: Failure = Other(Cause::Contention);
    const WAITS: RowWait = RowWait::UpTo(Duration::from_secs(1));
    const MINIMAL: RowWait = RowWait::Minimal;

    const fn retry(table: TableLock, only_checks_rows: bool) -> Next {
        Next::Retry {
            table,
            only_checks_rows,
        }
    }

    /// Checks rows of failure, table, row wait, seconds waited and decision, with a `max_wait` of 13 s.
    fn check(busy_after: Option<u64>, rows: &[(Failure, TableLock, RowWait, u64, Next)]) {
        for &(failure, table, row_wait, waited, next) in rows {
            let attempt = Attempt {
                failure,
                table,
                row_wait,
                waited: Duration::from_secs(waited),
                max_wait: Duration::from_secs(13),
                busy_after: busy_after.map(Duration::from_secs),
            };
            assert_eq!(attempt.next(), next, "{attempt:?}");
        }
    }

    #[test]
    fn a_call_with_a_redis_lock_retries_transient_failures_until_its_deadline() {
        let rows = [
            (LOCKED, Unknown, WAITS, 12, retry(Unknown, false)),
            (LOCKED, Unknown, WAITS, 13, Fail),
            (CONTENTION, Unknown, WAITS, 12, retry(Unknown, false)),
            (CONTENTION, Unknown, WAITS, 13, Fail),
            (
                Other(Cause::Aborted),
                Unknown,
                WAITS,
                0,
                retry(Unknown, false),
            ),
            (Idle, Unknown, WAITS, 12, retry(Unknown, false)),
            (Idle, Unknown, WAITS, 13, Fail),
            (Cancelled, Unknown, WAITS, 13, retry(Unknown, true)),
            (Cancelled, Unknown, MINIMAL, 13, Fail),
            (Other(Cause::Down), Unknown, WAITS, 0, Fail),
            (Other(Cause::ReadOnly), Unknown, WAITS, 0, Fail),
            (Other(Cause::NoTable), Unknown, WAITS, 0, Fail),
        ];
        check(None, &rows);
    }

    #[test]
    fn a_call_whose_rows_are_its_lock_is_busy_only_if_a_row_is_taken() {
        let rows = [
            (LOCKED, Unknown, WAITS, 13, retry(Suspected, false)),
            (LOCKED, Shared, WAITS, 4, retry(Suspected, false)),
            (LOCKED, Shared, WAITS, 5, Busy),
            (LOCKED, Suspected, WAITS, 12, retry(Suspected, false)),
            (LOCKED, Suspected, WAITS, 13, Fail),
            (CONTENTION, Unknown, WAITS, 4, retry(Unknown, false)),
            (CONTENTION, Unknown, WAITS, 5, retry(Suspected, true)),
            (CONTENTION, Unknown, WAITS, 13, Busy),
            (Cancelled, Shared, WAITS, 13, retry(Suspected, true)),
            (Cancelled, Unknown, MINIMAL, 13, retry(Suspected, true)),
            (Cancelled, Shared, MINIMAL, 13, Fail),
            (Other(Cause::Down), Shared, WAITS, 5, Fail),
        ];
        check(Some(5), &rows);
    }

    #[test]
    fn a_call_without_wait_outlasts_brief_contention() {
        let rows = [
            (CONTENTION, Unknown, WAITS, 0, retry(Unknown, false)),
            (CONTENTION, Unknown, WAITS, 1, retry(Suspected, true)),
        ];
        check(Some(0), &rows);
    }
}
