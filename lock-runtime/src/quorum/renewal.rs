//! Renews a lock on the nodes.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio::task::coop::unconstrained;
use tokio::time::timeout_at;

use super::admission::{Priority, Slot};
use super::replies::{Collector, Inbox, Reply, decide, is_paused};
use super::rules::votes::Decision;
use super::vanished::MissingVotes;
use super::{Quorum, Tenure};
use crate::error::{NodeVote, Vote};
use crate::node::{Action, Answer, Fence, Lag, NodeCommand, Ownership, ShardId};

/// One renewal of a lock. If the lock is released concurrently, no renewal request is sent after the release.
#[derive(Debug)]
pub(crate) struct Renewal {
    pub(super) quorum: Arc<Quorum>,
    pub(super) owner: Arc<Ownership>,
    pub(super) ttl: Duration,
    pub(super) fence: Option<Fence>,
    /// Set for `redis = optional`. The database then provides the lock, so only a forced release or a pause counts as a loss.
    pub(crate) is_optional: bool,
}

/// The result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Renewed {
    /// A majority confirmed the request that was sent at this time.
    Since(Instant),
    /// The vote was inconclusive, for example because too few nodes responded. The lease keeps its deadline.
    Unknown(Vec<NodeVote>),
    /// A majority has another owner's lock, or the tombstone of a forced release.
    Taken,
    /// A majority has a pause.
    Paused,
}

/// The votes on one renewal request. They keep arriving after `node_timeout`, and are never combined with those of
/// another round.
#[derive(Debug)]
pub(crate) struct RenewalRound {
    renewal: Renewal,
    request: Arc<NodeCommand>,
    sent: Instant,
    inbox: Arc<Inbox<RenewalCollector>>,
}

#[derive(Debug)]
struct RenewalCollector {
    /// Weak, so that a pending response does not keep a dropped manager alive.
    quorum: Weak<Quorum>,
    missing: Option<MissingVotes>,
}

impl Collector for RenewalCollector {
    fn is_enough(&self, replies: &[Reply]) -> bool {
        decide(replies).is_some()
    }

    fn lock_is_missing(&self, node: usize) {
        if let (Some(missing), Some(quorum)) = (&self.missing, self.quorum.upgrade()) {
            missing.add(&quorum, node);
        }
    }
}

impl Renewal {
    /// Sends the renewal to all nodes, including those that have lost the lock, and waits for up to `node_timeout`.
    ///
    /// Admission control may delay the request until `send_by`. `until` is the lease's current deadline, after which no
    /// request is sent.
    pub(crate) async fn run(
        self,
        send_by: Option<Instant>,
        until: Instant,
        tenure: &Arc<Tenure>,
    ) -> RenewalRound {
        let slot = self.slot(send_by).await;
        let quorum = &self.quorum;
        let sent = quorum.context.now();
        let action = Action::Renew {
            ttl: self.ttl,
            fence: self.fence.clone(),
            until: until.into(),
        };
        let request = NodeCommand::new(&self.owner, action, quorum.deadline());
        let collector = RenewalCollector {
            quorum: Arc::downgrade(quorum),
            missing: (!self.is_optional).then(|| MissingVotes::new(until, tenure)),
        };
        let inbox = Inbox::new(quorum.nodes.len(), collector);
        inbox.send(&quorum.nodes, &request, |_, _| true);
        // All renewals share one task, and would otherwise exhaust its cooperative scheduling budget.
        let _ = unconstrained(timeout_at(request.deadline.at(), inbox.wait_for_decision())).await;
        let responses = inbox.read(|replies| replies.iter().flatten().flatten().count());
        slot.finish(responses >= quorum.majority());
        RenewalRound {
            renewal: self,
            request,
            sent,
            inbox,
        }
    }

    async fn slot(&self, send_by: Option<Instant>) -> Slot {
        let quorum = &self.quorum;
        let shard = self.shard();
        if let Some(send_by) = send_by {
            if let Some(slot) = quorum.try_slot(shard, Priority::Renewal) {
                return slot;
            }
            let admitted = quorum.wait_for_slot(shard, Priority::Renewal);
            if let Ok(Ok(slot)) = unconstrained(timeout_at(send_by.into(), admitted)).await {
                return slot;
            }
        }
        quorum.force_slot(shard, Priority::Renewal)
    }

    fn shard(&self) -> ShardId {
        self.quorum.shard("", &self.owner.key)
    }
}

impl RenewalRound {
    /// Waits until the votes decide the round, or until they could no longer extend the lease.
    pub(crate) async fn wait_for_late_votes(&self) {
        let deadline = self.request.last_deadline();
        let _ = timeout_at(deadline.at(), self.inbox.wait_for_decision()).await;
    }

    pub(crate) fn is_decided(&self) -> bool {
        self.inbox.is_decided()
    }

    /// Whether a retry could only get a majority from a server that is still working on this round. Responses arrive in
    /// order, so that retry would only add load. A silent server does not count, because it may never respond.
    pub(crate) fn blocks_retry(&self) -> bool {
        let quorum = &self.renewal.quorum;
        let shard = self.renewal.shard();
        let mut working = 0;
        let mut free = 0;
        for (position, node) in quorum.nodes.iter().enumerate() {
            match node.lag(shard) {
                Lag::Behind if self.inbox.read(|replies| replies[position].is_none()) => {
                    working += 1;
                }
                Lag::Behind | Lag::CaughtUp => free += 1,
                Lag::Unavailable => {}
            }
        }
        working > 0 && free < quorum.majority()
    }

    /// The result according to the votes so far.
    pub(crate) fn result(&self) -> Renewed {
        let Renewal {
            owner, is_optional, ..
        } = &self.renewal;
        let was_forced = |reply: &Reply| match reply {
            Some(Ok(Answer::Held(other))) => other.was_forced() && owner.token.is(other.as_bytes()),
            _ => false,
        };
        self.inbox.read(|replies| match decide(replies) {
            Some(Decision::Granted) => Renewed::Since(self.sent),
            Some(Decision::Busy) if is_paused(replies) => Renewed::Paused,
            Some(Decision::Busy) if !is_optional || replies.iter().any(was_forced) => {
                Renewed::Taken
            }
            _ => Renewed::Unknown(self.votes(replies)),
        })
    }

    fn votes(&self, replies: &[Reply]) -> Vec<NodeVote> {
        let has_timed_out = decide(replies).is_none();
        let quorum = &self.renewal.quorum;
        let timeout = |node: usize| {
            let known = quorum.nodes[node].known_failure(self.renewal.shard());
            Vote::from(&known.unwrap_or_else(|| self.request.deadline.missed()))
        };
        quorum.votes(replies, |node, reply| match reply {
            Some(Ok(Answer::Held(_))) => Some(Vote::Busy),
            Some(Ok(_)) => Some(Vote::Granted),
            Some(Err(error)) => Some(Vote::from(error)),
            None => has_timed_out.then(|| timeout(node)),
        })
    }
}
