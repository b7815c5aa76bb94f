//! The follow-up requests of a round that looks up a last-run record or a stored result. The rules are in
//! [`stored`](crate::quorum::stored).

use std::sync::Arc;
use std::time::Duration;

use super::Round;
use crate::node::{
    Action, Answer, Kept, KeptRecord, KeptResult, Lookup, NodeCommand, Ownership, Record,
    ResultLookup, TOKEN_LIMIT,
};
use crate::quorum::NotAcquired;
use crate::quorum::fencing::MAX_FENCE_ROUNDS;
use crate::quorum::replies::{Inbox, IsDecided, Reply, count, stored_tokens};
use crate::quorum::rules::done::{is_outdated, last_cleared};
use crate::quorum::rules::fence::{Settled, settle};
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::stored::record::job_votes;
use crate::quorum::stored::{Found, records};

impl Round {
    /// Clears the last-run record on nodes that missed an operator's clearing, and requests the lock from them again.
    /// Returns whether it did so for any node.
    pub(crate) async fn clear_outdated(&self) -> bool {
        if !matches!(self.request.lookup, Some(Lookup::Job(_))) {
            return false;
        }
        let (last, outdated) = self.read(|replies| {
            let last = last_cleared(job_votes(replies));
            let outdated = job_votes(replies).map(|node| is_outdated(node, last));
            (last, outdated.collect::<Vec<_>>())
        });
        if !outdated.contains(&true) {
            return false;
        }
        let quorum = &self.grant.quorum;
        // A fresh token owns no lock, so the release below only writes the empty record.
        let Ok(token) = quorum.owner_tokens.fresh(None) else {
            return false;
        };
        let owner = Ownership::new(Arc::clone(&self.grant.owner.key), token);
        let action = Action::Release {
            keep: None,
            was_held: false,
            is_retry: true,
            record: Some(Kept::Run(KeptRecord::new(Record::empty(
                last,
                Duration::ZERO,
            )))),
        };
        let command = NodeCommand::new(&owner, action, quorum.deadline());
        let needs_all: IsDecided = |_| false;
        let inbox = Inbox::new(quorum.nodes.len(), needs_all);
        inbox.send(&quorum.nodes, &command, |node, _| outdated[node]);
        inbox.wait_for_all().await;
        self.ask(|node| outdated[node]);
        true
    }

    /// Handles a round in which the nodes neither granted the lock nor agreed on a result. If some have a result and a
    /// majority is within reach, requests the lock regardless, so that the caller can write that result back.
    pub(super) async fn ask_to_settle(&self, decision: Decision) -> Decision {
        if decision == Decision::NoQuorum
            && self.read(|replies| replies.contains(&Some(Ok(Answer::Full))))
        {
            // An outstanding response may contain a result. Even full nodes grant the lock for writing it back.
            self.replies.wait_for_all().await;
        }
        if !self.read(may_settle) {
            return decision;
        }
        self.send_acquire(
            Some(Lookup::Result(ResultLookup::IgnoreResult)),
            |_, reply| matches!(reply, Some(Ok(Answer::Done(_) | Answer::Full))),
        );
        self.count().await
    }

    /// The prepare phase of Paxos: ensures that a majority has accepted the fencing token, and finds the latest result.
    ///
    /// A node must do both atomically, because an earlier holder's result could arrive in between. A larger token is
    /// therefore proposed by requesting the lock again.
    pub(super) async fn prepare(&mut self, result_lookup: ResultLookup) -> Result<(), NotAcquired> {
        let quorum = Arc::clone(&self.grant.quorum);
        let again = if result_lookup == ResultLookup::Clear {
            result_lookup
        } else {
            ResultLookup::IgnoreResult
        };
        let mut found: Option<KeptResult> = None;
        for _ in 0..MAX_FENCE_ROUNDS {
            let stored = self.read(|replies| {
                found = last_result(found.as_ref(), replies, result_lookup);
                stored_tokens(replies)
            });
            if self.may_resend_own_result(&stored) {
                // That token is already prepared. It must never get a second value, so any other result is ignored.
                return Ok(());
            }
            self.grant.found = found
                .clone()
                .map_or(Found::Nothing, |found| Found::Result(Box::new(found)));
            // A caller without a fencing token stores no result.
            let Some(proposal) = self.grant.fence else {
                return Ok(());
            };
            let smallest = found.as_ref().map_or(0, |result| result.token + 1);
            let token = match settle(proposal, &stored, quorum.majority()) {
                Settled::Accepted if smallest <= proposal.token() => return Ok(()),
                Settled::Accepted => smallest,
                Settled::Raise(token) => token.max(smallest),
            };
            if token >= TOKEN_LIMIT {
                break;
            }
            self.grant.fence = Some(proposal.moved_to(token));
            quorum.fences.learn(proposal.moved_to(token));
            self.begin_again(Lookup::Result(again));
            let decision = self.count().await;
            if decision != Decision::Granted {
                return Err(self.not_acquired(decision));
            }
        }
        Err(self.grant.fence_not_stored_error().into())
    }

    /// Whether this round requests the token under which the caller has sent its own result, and a majority still
    /// accepts it.
    fn may_resend_own_result(&self, stored: &[u64]) -> bool {
        self.request.fencing_token().is_some_and(|token| {
            let accepting = stored.iter().filter(|stored| **stored <= token);
            self.grant.fencing_token() == Some(token)
                && accepting.count() >= self.grant.quorum.majority()
        })
    }
}

/// Whether some node has a result, and a majority would grant the lock for writing that result back.
fn may_settle(replies: &[Reply]) -> bool {
    let has_result = count(replies, |answer| {
        matches!(answer, Ok(Answer::Done(Kept::Result(_))))
    }) > 0;
    let would_grant = |answer: &_| {
        matches!(
            answer,
            Ok(Answer::Done(_) | Answer::Granted { .. } | Answer::Full)
        )
    };
    has_result && count(replies, would_grant) >= majority(replies.len())
}

/// Returns the result with the largest fencing token among `replies` and `earlier`. It may be a cleared result.
///
/// For [`ResultLookup::Clear`], it is given the longest TTL of all these results, because the clearing must outlive them.
fn last_result(
    earlier: Option<&KeptResult>,
    replies: &[Reply],
    result_lookup: ResultLookup,
) -> Option<KeptResult> {
    let results = records(replies).filter_map(Kept::result).chain(earlier);
    let mut last = KeptResult::latest(results.clone())?.clone();
    if result_lookup == ResultLookup::Clear {
        last.left = results.map(|result| result.left).max()?;
    }
    Some(last)
}
