//! The state that the nodes store besides locks, such as last-run records, results and in-doubt markers. Each kind has
//! its own rules for agreement. [`lookup`] connects them to the rounds of Redlock.

mod job_round;
pub(super) mod late_records;
mod lookup;
pub(super) mod mark;
mod next_due;
pub(super) mod record;
pub(crate) mod reruns;
pub(super) mod reserved_memory;
pub(super) mod result;
mod result_round;

use std::sync::Arc;
use std::time::Duration;

use super::replies::Reply;
use super::{AcquireRequest, Grant, Quorum, Strategy};
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Answer, Lookup, StoredNodeResult, StoredRecord, StoredValue};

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
    Result(Box<StoredNodeResult>),
    /// There is no result, so the function may run.
    NoResult {
        /// The fencing token with which an operator cleared the result, or 0.
        cleared: u64,
        _reservation: Option<Reservation>,
    },
}

fn records(replies: &[Reply]) -> impl Iterator<Item = &StoredValue> + Clone {
    replies
        .iter()
        .flatten()
        .flatten()
        .filter_map(Answer::stored_value)
}

impl Quorum {
    /// Acquires the lock so that an operator can clear what is stored for its key.
    async fn acquire_to_clear(
        self: &Arc<Self>,
        key: &LockKey,
        max_ttl: Duration,
        lookup: Lookup,
    ) -> Result<Grant, LockError> {
        /// If the process dies, the lock expires within this time.
        const TTL: Duration = Duration::from_secs(10);
        let request = AcquireRequest {
            fence_count: 1,
            lookup: Some(lookup),
            has_priority: true,
            ..AcquireRequest::new(key, TTL.min(max_ttl))
        };
        let acquired = self.attempt(&request, Strategy::AllAtOnce).await;
        acquired.map_err(|error| match error.into_error(key) {
            LockError::NoQuorum {
                reason,
                votes,
                cause,
                ..
            } => cause.error(key, format!("was not cleared: {reason}"), votes),
            error => error,
        })
    }
}
