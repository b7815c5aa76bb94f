//! Retries a round once if it failed although the nodes are healthy, because idle connections were reset or this
//! process stalled past the lease's deadline or the request's timeout.
//!
//! The first round may have taken the lock, so it is released first. The second round uses a new owner token, because
//! that release may be delivered again later and would otherwise delete the new lock.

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
    /// Whether only a connection reset or a stall of this process kept the round from getting a valid lock.
    pub(super) fn was_interrupted(&self, decision: Decision) -> bool {
        let quorum = &self.grant.quorum;
        match decision {
            // Every node responds or times out within `node_timeout`, so any further delay is in this process.
            Decision::Granted => {
                self.time_left().is_zero() && self.grant.until() <= quorum.context.now()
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

    /// Releases whatever this round may have acquired, in preparation for a second round.
    ///
    /// # Errors
    ///
    /// Returns the round's error if too few nodes respond to the release, which indicates a real outage.
    pub(super) async fn withdraw(mut self, decision: Decision) -> Result<(), NotAcquired> {
        let (error, release_timeout) = match self.grant.check_validity() {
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
        // Any successful response shows that a node is rid of our lock, so the release need not be confirmed.
        let _ = timeout(release_timeout, release.confirmed()).await;
        if release.is_released_on_majority() {
            return Ok(());
        }
        telemetry::count_attempt(QuorumOutcome::Failed);
        Err(error)
    }

    /// Whether the round has taken more than twice `node_timeout`. Without a stall, it would have timed out after one.
    fn was_stalled(&self) -> bool {
        let quorum = &self.grant.quorum;
        quorum.context.since(self.grant.sent) / 2 > quorum.node_timeout
    }

    /// The remainder of this round's `node_timeout`.
    fn time_left(&self) -> Duration {
        let quorum = &self.grant.quorum;
        let elapsed = quorum.context.since(self.grant.sent);
        quorum.node_timeout.saturating_sub(elapsed)
    }
}
