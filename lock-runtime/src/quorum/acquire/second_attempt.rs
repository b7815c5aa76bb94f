//! A round can fail although the nodes are healthy: their idle connections were reset, or this process was stalled past the
//! lease or the request's timeout. Then the attempt gets one more round.
//!
//! The first request may have taken the lock, so its token is released first. The second round has a new token, because that
//! release may be delivered again later, and would then delete the new lock.

use std::time::Duration;

use tokio::time::timeout;

use super::round::Round;
use crate::node::NodeError;
use crate::quorum::NotAcquired;
use crate::quorum::replies::count;
use crate::quorum::rules::votes::Decision;
use crate::quorum::verdict::refusal::is_objection;
use crate::telemetry::{self, Failure, QuorumOutcome};

impl Round {
    /// Whether a reset or a stall alone has kept this round from getting a valid lock.
    pub(super) fn was_interrupted(&self, decision: Decision) -> bool {
        let quorum = &self.grant.quorum;
        match decision {
            // Every node answers within `node_timeout`, so any further delay is in this process.
            Decision::Granted => {
                self.time_left().is_zero() && self.grant.until() <= quorum.runtime.now()
            }
            Decision::NoQuorum => self.read(|replies| {
                let failed = count(replies, |answer| match answer {
                    Ok(answer) => is_objection(answer),
                    Err(NodeError::Disconnected(_)) => false,
                    Err(NodeError::Failed(Failure::Silent, _)) => !self.was_stalled(),
                    Err(_) => true,
                });
                replies.len() - failed >= quorum.majority()
            }),
            Decision::Busy | Decision::Split | Decision::Done => false,
        }
    }

    /// Releases the token of this round.
    ///
    /// # Errors
    ///
    /// Too few nodes have answered the release, so this is an outage after all.
    pub(super) async fn withdraw(mut self, decision: Decision) -> Result<(), NotAcquired> {
        let (error, patience) = match self.grant.check_time() {
            Err(late) if decision == Decision::Granted => {
                (late.into(), self.grant.quorum.node_timeout)
            }
            _ if self.was_stalled() => {
                (self.not_acquired(decision), self.grant.quorum.node_timeout)
            }
            // An outage must not take longer to report because it began with a reset.
            _ => (self.not_acquired(decision), self.time_left()),
        };
        let release = self.grant.release();
        // The answers so far decide, whatever they say about the lock.
        let _ = timeout(patience, release.confirmed()).await;
        if release.has_left_a_majority() {
            return Ok(());
        }
        telemetry::count_attempt(QuorumOutcome::Failed);
        Err(error)
    }

    /// A process that keeps running notices silent nodes after one `node_timeout`.
    fn was_stalled(&self) -> bool {
        let quorum = &self.grant.quorum;
        quorum.runtime.since(self.grant.sent) / 2 > quorum.node_timeout
    }

    /// What is left of the `node_timeout` of this round.
    fn time_left(&self) -> Duration {
        let quorum = &self.grant.quorum;
        let taken = quorum.runtime.since(self.grant.sent);
        quorum.node_timeout.saturating_sub(taken)
    }
}
