//! What `remember` adds to an attempt: the nodes agree on one result for each key.
//!
//! This is single-decree Paxos: the fencing token is the ballot number, the lock request is the prepare phase, and the
//! release is the accept phase. A node that has a result returns it instead of granting the lock.
//!
//! 1. **A result is [`chosen`]** once a majority has it under the same token. The caller returns it without the lock.
//! 2. **If only some nodes have a result**, and no other caller blocks a majority, the caller requests the lock
//!    regardless: [`ask_for_write_back`].
//! 3. **A granted round ensures that a majority has accepted its token**, and finds the latest result: [`prepare`].
//! 4. **A caller that finds a result does not run its function.** Instead, it writes the result back
//!    under its own token: [`Quorum::acquire_or_write_back`]. Otherwise the function runs, and [`result`](super::result)
//!    stores its value with the release. A caller without a fencing token cannot write, so it retries with one.
//!
//! A caller that may store a new result also [reserves memory](super::reserved_memory) for it, and a node without that
//! room responds with `Full`.
//!
//! Reading a chosen result takes one round trip, or two if it exceeds 1 KiB ([`Quorum::acquire_or_agree`]). Renewals
//! share the connection, so a manager limits concurrent reads of large results to 256 KiB per
//! [`Origin`](crate::quorum::Origin), and requests no more from a node that has 1 MiB outstanding.

use std::sync::Arc;

use super::{Found, values};
use crate::error::LockError;
use crate::node::{
    Answer, Lookup, LookupLimit, ResultLookup, StoredResult, StoredValue, TOKEN_LIMIT,
};
use crate::quorum::acquire::round::Round;
use crate::quorum::fencing::MAX_FENCE_ROUNDS;
use crate::quorum::replies::{Reply, count, stored_tokens};
use crate::quorum::rules::fence::{Settled, settle};
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::{AcquireRequest, Grant, NotAcquired, Quorum, Strategy};

impl Quorum {
    /// Makes an attempt that also looks up the stored result. A small result arrives with the first responses. For a
    /// large one, the attempt waits for capacity on the connections and repeats the request.
    pub(in crate::quorum) async fn acquire_or_agree(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        let mut request = request.clone();
        let mut large = 0;
        loop {
            request.lookup_limit = Some(LookupLimit::new(LookupLimit::SMALL_BYTES.max(large)));
            let bytes = self.read_budget.reserve_bytes(request.origin, large).await;
            let _bytes = bytes.ok_or_else(|| LockError::shutting_down(&request.key))?;
            let slot = self.begin_attempt(&request).await?;
            request.has_priority = true;
            let outcome = match request.lookup {
                Some(Lookup::Result(ResultLookup::First { .. } | ResultLookup::BeforeStoring)) => {
                    self.acquire_or_write_back(&request, strategy).await
                }
                _ => self.dispatch(&request, strategy).await,
            };
            if request.oversized_bytes().is_none() {
                slot.finish_attempt(&outcome);
            }
            match (outcome, request.oversized_bytes()) {
                (Err(NotAcquired::Error(_)), Some(bytes)) => large = bytes,
                // Writing the result back needs a fencing token, so release the lock and retry with one.
                (Ok(grant), _) if request.fence_count == 0 && grant.has_result() => {
                    request.fence_count = 1;
                }
                (outcome, _) => return outcome,
            }
        }
    }

    /// Acquires the lock, or returns the stored result as `Done`. A request without a fencing token cannot write back a
    /// result that is not yet chosen, so it gets the lock in that case too.
    async fn acquire_or_write_back(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        let stores = request.lookup == Some(Lookup::Result(ResultLookup::BeforeStoring));
        let (reservation, room) = stores
            .then(|| self.reserved_memory.reserve(self.context.now()))
            .unzip();
        let mut request = request.clone();
        if let Some(room) = room {
            request.lookup = Some(Lookup::Result(ResultLookup::First { room }));
        }
        let grant = self.dispatch(&request, strategy).await?;
        if request.fence_count == 0 {
            return Ok(grant);
        }
        let mut grant = grant.write_back().await?;
        if room.flatten().is_some() {
            self.reserved_memory.record_passed_check(grant.sent);
        }
        let cleared = match &grant.found {
            Found::Result(clearing) => clearing.token,
            _ => 0,
        };
        grant.found = Found::NoResult {
            cleared,
            _reservation: reservation,
        };
        Ok(grant)
    }
}

/// Returns the result that a majority stores under the same fencing token, unless it was cleared or is being cleared.
pub(super) fn chosen(result_lookup: ResultLookup, replies: &[Reply]) -> Option<StoredResult> {
    let results = values(replies).filter_map(StoredValue::result);
    let is_chosen = |result: &&StoredResult| {
        let same = results.clone().filter(|other| other.token == result.token);
        same.count() >= majority(replies.len())
    };
    let chosen = StoredResult::latest(results.clone().filter(is_chosen))?;
    (!chosen.was_cleared() && result_lookup != ResultLookup::Clear).then(|| StoredResult {
        is_chosen: true,
        ..chosen.clone()
    })
}

/// Handles a round in which the nodes neither granted the lock nor agreed on a result. If some have a result and a
/// majority is within reach, requests the lock regardless, so that the caller can write that result back.
pub(super) async fn ask_for_write_back(round: &Round, decision: Decision) -> Decision {
    if decision == Decision::NoQuorum
        && round.read(|replies| replies.contains(&Some(Ok(Answer::Full))))
    {
        // An outstanding response may contain a result. Even full nodes grant the lock for writing it back.
        round.replies.wait_for_all().await;
    }
    if !round.read(may_write_back) {
        return decision;
    }
    round.send_acquire(
        Some(Lookup::Result(ResultLookup::IgnoreResult)),
        |_, reply| matches!(reply, Some(Ok(Answer::Done(_) | Answer::Full))),
    );
    round.tally().await
}

/// The prepare phase of Paxos: ensures that a majority has accepted the fencing token, and finds the latest result.
///
/// A node must do both atomically, because an earlier holder's result could arrive in between. A larger token is
/// therefore proposed by requesting the lock again.
pub(super) async fn prepare(
    round: &mut Round,
    result_lookup: ResultLookup,
) -> Result<(), NotAcquired> {
    let quorum = Arc::clone(&round.grant.quorum);
    let again = if result_lookup == ResultLookup::Clear {
        result_lookup
    } else {
        ResultLookup::IgnoreResult
    };
    let mut found: Option<StoredResult> = None;
    for _ in 0..MAX_FENCE_ROUNDS {
        let stored = round.read(|replies| {
            found = last_result(found.as_ref(), replies, result_lookup);
            stored_tokens(replies)
        });
        if may_resend_own_result(round, &stored) {
            // That token is already prepared. It must never get a second value, so any other result is ignored.
            return Ok(());
        }
        round.grant.found = found
            .clone()
            .map_or(Found::Nothing, |found| Found::Result(Box::new(found)));
        // A caller without a fencing token stores no result.
        let Some(proposal) = round.grant.fence else {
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
        round.grant.fence = Some(proposal.moved_to(token));
        quorum.fences.learn(proposal.moved_to(token));
        round.begin_again(Lookup::Result(again));
        let decision = round.tally().await;
        if decision != Decision::Granted {
            return Err(round.not_acquired(decision));
        }
    }
    Err(round.grant.fence_not_stored_error().into())
}

/// Whether this round requests the token under which the caller has sent its own result, and a majority still
/// accepts it.
fn may_resend_own_result(round: &Round, stored: &[u64]) -> bool {
    round.request.fencing_token().is_some_and(|token| {
        let accepting = stored.iter().filter(|stored| **stored <= token);
        round.grant.fencing_token() == Some(token)
            && accepting.count() >= round.grant.quorum.majority()
    })
}

/// Whether some node has a result, and a majority would grant the lock for writing that result back.
fn may_write_back(replies: &[Reply]) -> bool {
    let has_result = count(replies, |answer| {
        matches!(answer, Ok(Answer::Done(StoredValue::Result(_))))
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
    earlier: Option<&StoredResult>,
    replies: &[Reply],
    result_lookup: ResultLookup,
) -> Option<StoredResult> {
    let results = values(replies)
        .filter_map(StoredValue::result)
        .chain(earlier);
    let mut last = StoredResult::latest(results.clone())?.clone();
    if result_lookup == ResultLookup::Clear {
        last.left = results.map(|result| result.left).max()?;
    }
    Some(last)
}
