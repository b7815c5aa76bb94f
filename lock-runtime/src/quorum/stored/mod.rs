//! What a successful function leaves on the nodes. Records and results agree by different rules.

pub(super) mod late_records;
pub(super) mod mark;
mod next_due;
pub(super) mod record;
pub(crate) mod reruns;
pub(super) mod reserved_memory;
pub(super) mod result;

use super::replies::Reply;
use crate::node::{Answer, Kept, KeptRecord, KeptResult};

use reserved_memory::Reservation;

/// What the nodes had when they granted a lock.
#[derive(Debug)]
pub(crate) enum Found {
    Nothing,
    Job {
        /// The fencing token of the last clearing.
        cleared: u64,
        last_run: Option<KeptRecord>,
    },
    /// The last result. It may be a clearing.
    Result(Box<KeptResult>),
    /// There is no result, so the function may run.
    Room {
        /// The fencing token of the last clearing.
        cleared: u64,
        _reservation: Option<Reservation>,
    },
}

pub(super) fn records(replies: &[Reply]) -> impl Iterator<Item = &Kept> + Clone {
    replies.iter().flatten().flatten().filter_map(Answer::kept)
}
