//! The further requests of a round that looks for a record or a result. [`stored`](crate::quorum::stored) has their rules.

use std::sync::Arc;
use std::time::Duration;

use super::Round;
use crate::node::{
    Action, Answer, Kept, KeptRecord, KeptResult, Lookup, NodeCommand, Ownership, Record,
    ResultLookup, TOKEN_LIMIT,
};
use crate::quorum::NotAcquired;
use crate::quorum::fencing::ROUNDS;
use crate::quorum::replies::{Count, Inbox, Reply, count, stored_tokens};
use crate::quorum::rules::done::{is_outdated, last_cleared};
use crate::quorum::rules::fence::{Settled, settle};
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::stored::record::known;
use crate::quorum::stored::{Found, records};

impl Round {
    /// Clears records that were cleared while their node was away, and asks these nodes again. Returns whether there
    /// were any.
    pub(crate) async fn clear_outdated(&self) -> bool {
        if !matches!(self.request.lookup, Some(Lookup::Job(_))) {
            return false;
        }
        let (last, outdated) = self.read(|replies| {
            let last = last_cleared(known(replies));
            let outdated = known(replies).map(|node| is_outdated(node, last));
            (last, outdated.collect::<Vec<_>>())
        });
        if !outdated.contains(&true) {
            return false;
        }
        let quorum = &self.grant.quorum;
        // This token owns no lock, so no lock is released.
        let Ok(token) = quorum.tokens.fresh(None) else {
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
        let needs_all: Count = |_| false;
        let inbox = Inbox::new(quorum.nodes.len(), needs_all);
        inbox.send(&quorum.nodes, &command, |node, _| outdated[node]);
        inbox.all().await;
        self.ask(|node| outdated[node]);
        true
    }

    /// The nodes have neither granted the lock, nor do they agree on a result. The caller needs their locks to settle it.
    pub(super) async fn ask_to_settle(&self, decision: Decision) -> Decision {
        if decision == Decision::NoQuorum
            && self.read(|replies| replies.contains(&Some(Ok(Answer::Full))))
        {
            // A missing answer may have a result. Then the full nodes grant the lock to settle it.
            self.replies.all().await;
        }
        if !self.read(may_settle) {
            return decision;
        }
        self.acquire(
            Some(Lookup::Result(ResultLookup::IgnoreResult)),
            |_, reply| matches!(reply, Some(Ok(Answer::Done(_) | Answer::Full))),
        );
        self.count().await
    }

    /// Makes sure that a majority has stored the fencing token, and finds the last result.
    ///
    /// A node has to do both in one step, because the result of an earlier holder could arrive in between. So a larger token
    /// is proposed with a new request for the lock.
    pub(super) async fn prepare(&mut self, recall: ResultLookup) -> Result<(), NotAcquired> {
        let quorum = Arc::clone(&self.grant.quorum);
        let again = if recall == ResultLookup::Clear {
            recall
        } else {
            ResultLookup::IgnoreResult
        };
        let mut found: Option<KeptResult> = None;
        for _ in 0..ROUNDS {
            let stored = self.read(|replies| {
                found = last_result(found.as_ref(), replies, recall);
                stored_tokens(replies)
            });
            self.grant.found = found
                .clone()
                .map_or(Found::Nothing, |found| Found::Result(Box::new(found)));
            // A caller without a token stores no result.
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
        Err(self.grant.unfenced().into())
    }
}

/// Whether some nodes have a result, and a majority would grant the lock to a caller that settles it.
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

/// The result with the largest token, of these answers and an earlier round. It may be a clearing.
///
/// For [`ResultLookup::Clear`], it has the longest life of all results, because the clearing has to outlive each of them.
fn last_result(
    earlier: Option<&KeptResult>,
    replies: &[Reply],
    recall: ResultLookup,
) -> Option<KeptResult> {
    let results = records(replies).filter_map(Kept::result).chain(earlier);
    let mut last = KeptResult::latest(results.clone())?.clone();
    if recall == ResultLookup::Clear {
        last.left = results.map(|result| result.left).max()?;
    }
    Some(last)
}
