//! Stores fencing tokens on the nodes. The rules are in [`rules::fence`](super::rules::fence).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use super::acquire::round::Round;
use super::grant::Grant;
use super::replies::{Collector, Inbox, Reply, stored_tokens};
use super::rules::fence::{Block, Settled, proposal, settle};
use crate::error::LockError;
use crate::node::{Action, Fence, NodeCommand};

/// The maximum number of rounds for raising a fencing token. More than two are needed only if nodes fail or other
/// clients also propose tokens.
pub(super) const MAX_FENCE_ROUNDS: u32 = 8;

/// How far a stored token may be ahead of the clock and still raise the proposals for other keys. A token beyond that
/// comes from a wrong clock or from another program.
const MAX_AHEAD: Duration = Duration::from_hours(24);

/// Creates the fencing tokens of a manager.
#[derive(Clone)]
pub(crate) struct Fences {
    /// How long a node stores a token.
    pub(crate) ttl: Duration,
    pub(crate) clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    /// The largest token proposed so far for any key, except those that [`Self::learn`] ignored.
    seen: Arc<AtomicU64>,
}

impl Default for Fences {
    fn default() -> Self {
        Self {
            ttl: Duration::from_hours(24),
            clock: Arc::new(SystemTime::now),
            seen: Arc::default(),
        }
    }
}

impl fmt::Debug for Fences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fences")
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

impl Fences {
    /// Returns a block of up to `count` fencing tokens to propose, or `None` if `count` is 0.
    pub(super) fn propose(&self, count: u64) -> Option<Block> {
        if count == 0 {
            return None;
        }
        let seen = self.seen.load(Ordering::Relaxed);
        let block = proposal((self.clock)(), seen, count);
        self.record(block);
        Some(block)
    }

    /// Makes later proposals start after this block, so that they need no second round. Ignores a block that is more
    /// than [`MAX_AHEAD`] ahead of the clock.
    pub(super) fn learn(&self, block: Block) {
        let limit = (self.clock)().checked_add(MAX_AHEAD);
        if limit.is_some_and(|limit| block.last() <= proposal(limit, 0, 1).token()) {
            self.record(block);
        }
    }

    fn record(&self, block: Block) {
        self.seen.fetch_max(block.last(), Ordering::Relaxed);
    }
}

impl Round {
    /// Ensures that a majority has accepted the fencing token, if there is one. The acquire request has usually
    /// achieved that already.
    pub(super) async fn settle_fence(&mut self) -> Result<(), LockError> {
        let Some(proposal) = self.grant.fence else {
            return Ok(());
        };
        let stored = self.read(stored_tokens);
        match settle(proposal, &stored, self.grant.quorum.majority()) {
            Settled::Accepted => Ok(()),
            Settled::Raise(token)
                if token <= proposal.last() || stored.iter().all(|stored| *stored >= token) =>
            {
                Err(self.grant.out_of_tokens_error())
            }
            Settled::Raise(token) => self.grant.raise_fence(token).await,
        }
    }
}

impl Grant {
    /// Raises this grant's fencing token, if it has one, to at least `token`.
    pub(crate) async fn raise_fence(&mut self, token: u64) -> Result<(), LockError> {
        let Some(block) = self.fence.filter(|block| block.token() < token) else {
            return Ok(());
        };
        let raised = Box::pin(self.raise(block.moved_to(token))).await;
        self.fence = Some(raised.ok_or_else(|| self.fence_not_stored_error())?);
        Ok(())
    }

    fn out_of_tokens_error(&self) -> LockError {
        let reason = "the nodes store the largest possible fencing token for this key, so no later holder can have a larger one; use another key";
        LockError::no_quorum(&self.key, reason, Vec::new())
    }

    pub(super) fn fence_not_stored_error(&self) -> LockError {
        let reason = "no majority of the nodes stored the fencing token";
        LockError::no_quorum(&self.key, reason, Vec::new())
    }

    /// Proposes increasing tokens until a majority accepts one. Returns `None` if it runs out of rounds.
    async fn raise(&self, mut proposal: Block) -> Option<Block> {
        let quorum = &self.quorum;
        let needed = quorum.majority();
        for _ in 0..MAX_FENCE_ROUNDS {
            quorum.fences.learn(proposal);
            let fence = Fence {
                token: proposal.last(),
                ttl: quorum.fences.ttl,
            };
            let action = Action::RaiseFence(fence);
            let request = NodeCommand::new(&self.owner, action, quorum.deadline());
            let accepted = Accepted { proposal, needed };
            let inbox = Inbox::new(quorum.nodes.len(), accepted);
            inbox.send(&quorum.nodes, &request, |node, _| {
                self.owner.sent_to.contains(node)
            });
            inbox.wait_for_decision().await;
            match inbox.read(|replies| accepted.settle(replies)) {
                Settled::Accepted => return Some(proposal),
                Settled::Raise(next) => proposal = proposal.moved_to(next),
            }
        }
        None
    }
}

#[derive(Clone, Copy)]
struct Accepted {
    proposal: Block,
    needed: usize,
}

impl Accepted {
    fn settle(self, replies: &[Reply]) -> Settled {
        settle(self.proposal, &stored_tokens(replies), self.needed)
    }
}

impl Collector for Accepted {
    fn is_enough(&self, replies: &[Reply]) -> bool {
        self.settle(replies) == Settled::Accepted
    }
}
