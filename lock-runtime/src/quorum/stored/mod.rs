//! The state that the nodes store besides locks, such as last-run records, results and in-doubt markers. Each kind has
//! its own rules for agreement. [`lookup`] connects them to the rounds of Redlock.

mod job_round;
pub(super) mod late_records;
mod lookup;
pub(super) mod mark;
mod next_due;
mod record;
pub(crate) mod reruns;
pub(super) mod reserved_memory;
pub(super) mod result;
mod result_round;
pub(super) mod runs;

use super::replies::Reply;
use crate::node::{Answer, StoredRecord, StoredResult, StoredValue};

use reserved_memory::Reservation;

/// The last-run record or result that the nodes reported when they granted a lock.
#[derive(Debug)]
pub(crate) enum Found {
    Nothing,
    Job {
        /// The fencing token with which an operator last cleared the record, or 0.
        cleared: u64,
        last_run: Option<StoredRecord>,
    },
    /// The latest result, which may be the placeholder for a cleared one.
    Result(Box<StoredResult>),
    /// There is no result, so the function may run.
    NoResult {
        /// The fencing token with which an operator cleared the result, or 0.
        cleared: u64,
        _reservation: Option<Reservation>,
    },
}

fn values(replies: &[Reply]) -> impl Iterator<Item = &StoredValue> + Clone {
    replies.iter().flatten().flatten().filter_map(Answer::value)
}
