//! The steps at which a [`Lookup`] takes part in an attempt. A plain lock has no lookup, and reaches none of them.
//!
//! Each step only chooses between [`job_round`] and [`result_round`], which explain their part.

use super::{job_round, result_round};
use crate::node::{Answer, Lookup, RecordValidity, StoredValue};
use crate::quorum::NotAcquired;
use crate::quorum::acquire::round::Round;
use crate::quorum::replies::{Reply, count};
use crate::quorum::rules::votes::Decision;

impl Lookup {
    /// Whether the attempt may have to make the nodes agree on a value, which takes further rounds.
    pub(in crate::quorum) fn needs_agreement(self) -> bool {
        matches!(self, Self::Result(_))
    }

    /// Returns the value that proves that the work is done, if the replies have one.
    pub(in crate::quorum) fn done(self, replies: &[Reply]) -> Option<StoredValue> {
        match self {
            Self::Job(job) => job_round::done(job, replies).map(StoredValue::Run),
            Self::Result(lookup) => result_round::chosen(lookup, replies).map(StoredValue::Result),
        }
    }

    /// Whether a node granted the lock for completed work, and so needs a copy of the value that proves it.
    pub(in crate::quorum) fn needs_copy(self, replies: &[Reply]) -> bool {
        let is_grant = |answer: &_| matches!(answer, Ok(Answer::Granted { .. }));
        // With `every`, that node may be right that the period has ended, and the other nodes' clocks wrong.
        let has_period = matches!(self, Self::Job(job) if job.validity != RecordValidity::Always);
        !has_period && count(replies, is_grant) > 0
    }

    /// Requests the lock again if only some nodes have a result, so that it can be written back. Returns the new decision.
    /// A job needs no such step, because the nodes do not have to agree on its record.
    pub(in crate::quorum) async fn ask_for_write_back(
        self,
        round: &Round,
        decision: Decision,
    ) -> Decision {
        match self {
            Self::Job(_) => decision,
            Self::Result(_) => result_round::ask_for_write_back(round, decision).await,
        }
    }

    /// Clears a job's record on the nodes that missed an operator's clearing, and returns the new decision. An outdated
    /// result is overwritten like any other partial one.
    ///
    /// Only `run_round` calls this. A tie-break always follows such a round, and a caller that contacts the nodes in order
    /// returns to `run_round` before it gives up.
    pub(in crate::quorum) async fn clear_outdated_records(
        self,
        round: &Round,
        decision: Decision,
    ) -> Decision {
        match self {
            Self::Job(_) => job_round::clear_outdated(round, decision).await,
            Self::Result(_) => decision,
        }
    }

    /// Finishes a granted round: has its fencing token accepted, and keeps what the nodes reported in its grant.
    pub(in crate::quorum) async fn finish(self, round: &mut Round) -> Result<(), NotAcquired> {
        match self {
            Self::Job(_) => Ok(job_round::finish(round).await?),
            Self::Result(lookup) => Box::pin(result_round::prepare(round, lookup)).await,
        }
    }
}
