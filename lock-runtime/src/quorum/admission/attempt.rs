//! Admits attempts, which are the only requests that admission control can reject.

use std::sync::Arc;
use std::time::Instant;

use tokio::time::timeout_at;

use super::load::Load;
use super::{Denied, Priority, Slot};
use crate::context::Origin;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Lag, Node, ShardId};
use crate::quorum::rules::votes::Decision;
use crate::quorum::verdict::refusal;
use crate::quorum::{AcquireRequest, Grant, NotAcquired, Quorum};
use crate::telemetry::{self, QuorumOutcome};

impl Quorum {
    /// Waits until an attempt may start.
    pub(in crate::quorum) async fn admit_attempt(
        self: &Arc<Self>,
        request: &AcquireRequest,
    ) -> Result<Slot, LockError> {
        let shard = match &request.permit {
            Some(wire_key) => self.shard("", wire_key),
            None => self.shard(&self.context.prefix, request.key.as_str()),
        };
        let priority = match request.origin {
            _ if request.completion.is_some() => Priority::Completion,
            Origin::Running => Priority::Nested,
            Origin::New if request.has_priority => Priority::High,
            Origin::New => Priority::Normal,
        };
        if let Some(slot) = self.try_slot(shard, priority) {
            return Ok(slot);
        }
        let send_by = request.completion.as_ref().and_then(|it| it.send_by);
        // Boxed, so that the future of each call stays small.
        match Box::pin(self.wait_to_attempt(shard, priority, send_by)).await {
            Ok(slot) => Ok(slot),
            Err(Denied::Stopped) => Err(LockError::shutting_down(&request.key)),
            Err(Denied::Overloaded) => {
                telemetry::count_attempt(QuorumOutcome::Overloaded);
                Err(LockError::nodes_overloaded(&request.key))
            }
            Err(Denied::NoMajority) => {
                telemetry::count_attempt(QuorumOutcome::Failed);
                Err(self.no_majority_error(request, shard))
            }
        }
    }

    async fn wait_to_attempt(
        self: &Arc<Self>,
        shard: ShardId,
        priority: Priority,
        send_by: Option<Instant>,
    ) -> Result<Slot, Denied> {
        let admitted = self.wait_for_slot(shard, priority);
        let Some(send_by) = send_by else {
            return admitted.await;
        };
        if self.context.now() < send_by
            && let Ok(outcome) = timeout_at(send_by.into(), admitted).await
        {
            return outcome;
        }
        self.wait_for_slot(shard, Priority::UrgentCompletion).await
    }

    /// Names the nodes that have kept an attempt from starting.
    fn no_majority_error(&self, request: &AcquireRequest, shard: ShardId) -> LockError {
        let is_fine = |node: &Arc<dyn Node>| {
            node.lag(shard) == Lag::CaughtUp && node.known_failure(shard).is_none()
        };
        // If a majority has caught up since the timeout, the slow nodes are no longer known.
        let has_caught_up =
            self.nodes.iter().filter(|node| is_fine(node)).count() >= self.majority();
        let failure = |node: &Arc<dyn Node>| {
            let error = || {
                node.known_failure(shard)
                    .unwrap_or_else(|| self.deadline().missed())
            };
            (has_caught_up || !is_fine(node)).then(error).map(Err)
        };
        let replies: Vec<_> = self.nodes.iter().map(failure).collect();
        refusal::error(self, request, Decision::NoQuorum, &replies)
    }

    /// Whether a majority of this key's servers is connected and responding, however late.
    pub(in crate::quorum) fn is_available(&self, key: &LockKey) -> bool {
        let shard = self.shard(&self.context.prefix, key.as_str());
        Load::of(self, shard).lag != Lag::Unavailable
    }

    /// Whether new calls for this key are currently rejected if they find no slot.
    pub(crate) fn is_overloaded(&self, key: &LockKey) -> bool {
        let shard = self.shard(&self.context.prefix, key.as_str());
        self.with_queue(shard, |queue, _| queue.window.is_overloaded())
    }
}

impl Slot {
    pub(in crate::quorum) fn finish_attempt(self, outcome: &Result<Grant, NotAcquired>) {
        let has_majority = match outcome {
            Err(NotAcquired::Error(error)) => !error.is_outage() || error.was_granted_late(),
            Ok(_) | Err(NotAcquired::Done(_)) => true,
        };
        self.finish(has_majority);
    }
}
