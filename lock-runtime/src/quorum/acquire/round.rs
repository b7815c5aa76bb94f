//! A round requests a lock from the nodes with one owner token. An attempt may need several, for example after a split
//! vote.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::LockError;
use crate::node::{Action, Answer, Lookup, NodeCommand};
use crate::quorum::grant::Grant;
use crate::quorum::replies::{Inbox, IsDecided, Reply, decide};
use crate::quorum::rules::votes::Decision;
use crate::quorum::verdict::refusal::{self, is_objection};
use crate::quorum::{AcquireRequest, NotAcquired, Quorum};
use crate::telemetry::{self, QuorumOutcome};

pub(in crate::quorum) struct Round {
    pub(crate) grant: Grant,
    pub(crate) request: AcquireRequest,
    pub(crate) replies: Arc<Inbox<IsDecided>>,
    /// Whether a request was resent to a node that may have granted the earlier one.
    may_have_earlier_grant: AtomicBool,
}

impl Round {
    /// Creates a round without sending anything. The lease's validity is measured from now.
    pub(crate) fn new(quorum: &Arc<Quorum>, request: &AcquireRequest) -> Result<Self, LockError> {
        let grant = Grant::new(quorum, request).map_err(|error| {
            let reason = format!("cannot create a random owner token: {error}");
            LockError::no_quorum(&request.key, reason, Vec::new())
        })?;
        if let Some(remaining) = &request.remaining {
            grant.owner.remaining.get_or_init(|| Arc::clone(remaining));
        }
        if let Some(limit) = &request.lookup_limit {
            grant.owner.lookup_limit.get_or_init(|| Arc::clone(limit));
        }
        // Check only after the grant has been counted, or a concurrent shutdown could miss it.
        if !quorum.context.lifecycle.accepts(request.origin) {
            return Err(LockError::shutting_down(&request.key));
        }
        Ok(Self {
            grant,
            request: request.clone(),
            may_have_earlier_grant: AtomicBool::new(false),
            replies: inbox(quorum),
        })
    }

    /// Requests the lock from all nodes that have not granted it.
    pub(crate) fn ask_all(&self) {
        self.ask(|_| true);
    }

    /// Requests the lock from the chosen nodes that have not granted it.
    pub(crate) fn ask(&self, chosen: impl Fn(usize) -> bool) {
        self.send_acquire(self.request.lookup, |node, reply| {
            chosen(node) && !matches!(reply, Some(Ok(Answer::Granted { .. })))
        });
    }

    pub(crate) fn send_acquire(
        &self,
        lookup: Option<Lookup>,
        chosen: impl Fn(usize, &Reply) -> bool,
    ) {
        let action = Action::Acquire {
            ttl: self.grant.ttl,
            fence: self.grant.last_fence(),
            lookup,
        };
        self.send(action, |node, reply| {
            let is_chosen = chosen(node, reply);
            if is_chosen && matches!(reply, Some(Err(_) | Ok(Answer::Granted { .. }))) {
                self.may_have_earlier_grant.store(true, Ordering::Relaxed);
            }
            is_chosen
        });
    }

    fn send(&self, action: Action, chosen: impl Fn(usize, &Reply) -> bool) {
        let quorum = &self.grant.quorum;
        let command = NodeCommand::new(&self.grant.owner, action, quorum.deadline());
        self.replies.send(&quorum.nodes, &command, chosen);
    }

    /// Waits until the votes decide the round.
    pub(crate) async fn wait_for_decision(&self) -> Decision {
        let decision = self.tally().await;
        match self.request.lookup {
            Some(lookup) if !matches!(decision, Decision::Granted | Decision::Done) => {
                Box::pin(lookup.ask_for_write_back(self, decision)).await
            }
            _ => decision,
        }
    }

    /// Waits for enough replies, and counts them.
    pub(crate) async fn tally(&self) -> Decision {
        self.replies.wait_for_decision().await;
        self.exclude_rejecting_nodes();
        let lookup = self.request.lookup;
        self.read(|replies| match decide(replies) {
            _ if lookup.is_some_and(|lookup| lookup.done(replies).is_some()) => Decision::Done,
            // A majority reported the work as done, but their values are outdated or disagree.
            Some(Decision::Done) => Decision::Busy,
            decision => decision.unwrap_or(Decision::NoQuorum),
        })
    }

    /// Whether concurrent callers have split the vote. That is unknown if a node has left out an oversized response.
    pub(super) fn needs_tie_break(&self, decision: Decision) -> bool {
        decision == Decision::Split && self.request.oversized_bytes().is_none()
    }

    /// Excludes the nodes that rejected the request from the release.
    fn exclude_rejecting_nodes(&self) {
        let may_have_earlier_grant = self.may_have_earlier_grant.load(Ordering::Relaxed);
        self.replies.read(|replies| {
            for (node, reply) in replies.iter().enumerate() {
                let may_have_our_lock = match reply {
                    Some(Ok(Answer::Held(_))) => false,
                    // An earlier request may have taken the lock on a node that now reports the work as done.
                    Some(Ok(Answer::Done(_))) => may_have_earlier_grant,
                    _ => true,
                };
                if !may_have_our_lock {
                    self.grant.owner.sent_to.clear(node);
                }
            }
        });
    }

    /// Requests the lock from one node and waits for its response. Returns whether to ask the others too: it has
    /// granted the lock, or reports the work as done, which one node cannot prove.
    pub(crate) async fn ask_one(&self, node: usize) -> bool {
        self.ask(|chosen| chosen == node);
        self.replies.wait_for_all().await;
        let reply = self.reply(node);
        matches!(reply, Some(Ok(Answer::Granted { .. } | Answer::Done(_))))
    }

    /// Probes all nodes for the lock's owner, without changing anything.
    pub(crate) async fn probe(&self) -> Decision {
        self.send(Action::ReadOwner, |_, _| true);
        self.wait_for_decision().await
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&[Reply]) -> T) -> T {
        self.replies.read(read)
    }

    pub(crate) fn reply(&self, node: usize) -> Reply {
        self.replies.read(|replies| replies[node].clone())
    }

    /// The nodes that failed or rejected the request, although the lock may be free there.
    pub(crate) fn failed(&self) -> Vec<usize> {
        let nodes = 0..self.grant.quorum.nodes.len();
        let has_failed = |node: &usize| match self.reply(*node) {
            None => false,
            Some(Err(_)) => true,
            // A node grants the lock in spite of its value only for an agreement on that value.
            Some(Ok(Answer::Done(_))) => !self.request.lookup.is_some_and(Lookup::needs_agreement),
            Some(Ok(answer)) => is_objection(&answer),
        };
        nodes.filter(has_failed).collect()
    }

    /// Returns the lock if a quorum granted it, its fencing token (if any) is accepted and the lease is still valid.
    /// Otherwise, returns the reason and releases any partial grants.
    pub(crate) async fn conclude(mut self, decision: Decision) -> Result<Grant, NotAcquired> {
        self.count_outcome(decision);
        if decision != Decision::Granted {
            self.wait_after_objection(decision).await;
            return Err(self.fail(decision));
        }

        if self.grant.fence.is_some() {
            // Further requests for an expired lock would fail, and the error would blame the nodes.
            self.grant.check_validity()?;
        }
        match self.request.lookup {
            Some(lookup) => lookup.finish(&mut self).await?,
            None => self.settle_fence().await?,
        }
        self.grant.check_validity()?;
        self.grant.was_granted = true;
        Ok(self.grant)
    }

    fn count_outcome(&self, decision: Decision) {
        match decision {
            Decision::Granted => telemetry::count_attempt(QuorumOutcome::Granted),
            Decision::Busy | Decision::Done => telemetry::count_attempt(QuorumOutcome::Busy),
            // Not counted yet: the attempt is repeated with capacity reserved for the oversized response.
            _ if self.request.oversized_bytes().is_some() => {}
            Decision::Split => telemetry::count_attempt(QuorumOutcome::Split),
            Decision::NoQuorum => telemetry::count_attempt(QuorumOutcome::Failed),
        }
    }

    /// If a node has objected, waits for the others, which show whether the request or only that node is at fault.
    async fn wait_after_objection(&self, decision: Decision) {
        if decision == Decision::NoQuorum
            && self.read(|replies| replies.iter().flatten().flatten().any(is_objection))
        {
            self.replies.wait_for_all().await;
        }
    }

    /// Returns why the lock was not acquired. Dropping the round releases any partial grants.
    fn fail(mut self, decision: Decision) -> NotAcquired {
        let not_acquired = self.not_acquired(decision);
        if decision == Decision::Done
            || decision == Decision::Busy && self.request.remaining.is_some()
        {
            self.release_after_answers();
        }
        not_acquired
    }

    /// Ends a failed round. If every response so far is a rejection, the remaining nodes are unlikely to grant the
    /// lock, so the release waits for them in the background and skips those that also reject it. A node that times out
    /// is still sent a release.
    fn release_after_answers(self) {
        let is_held_or_done = |answer: &_| matches!(answer, Ok(Answer::Done(_) | Answer::Held(_)));
        if self.read(|replies| replies.iter().flatten().all(is_held_or_done)) {
            self.grant.owner.sent_to.seal();
            if self.read(|replies| replies.contains(&None)) {
                let context = Arc::clone(&self.grant.quorum.context);
                return context.runtime.spawn(async move {
                    self.replies.wait_for_all().await;
                    self.exclude_rejecting_nodes();
                });
            }
        }
        self.exclude_rejecting_nodes();
    }

    /// Requests the lock from all nodes again, ignoring late responses to earlier requests.
    pub(crate) fn begin_again(&mut self, lookup: Lookup) {
        self.replies = inbox(&self.grant.quorum);
        self.may_have_earlier_grant.store(true, Ordering::Relaxed);
        self.send_acquire(Some(lookup), |_, _| true);
    }

    pub(crate) fn not_acquired(&mut self, decision: Decision) -> NotAcquired {
        self.replies.read(|replies| {
            if let Some(lookup) = self.request.lookup
                && let Some(proof) = lookup.done(replies)
            {
                if lookup.needs_copy(replies) {
                    self.grant.store_on_release(proof.clone());
                }
                return NotAcquired::Done(proof);
            }
            refusal::error(&self.grant.quorum, &self.request, decision, replies).into()
        })
    }
}

fn inbox(quorum: &Quorum) -> Arc<Inbox<IsDecided>> {
    Inbox::new(quorum.nodes.len(), |replies| decide(replies).is_some())
}
