//! Builds the error of a failed attempt from the nodes' responses.

use crate::error::{LockError, Vote};
use crate::node::{Answer, Lookup};
use crate::quorum::replies::{Reply, count, is_paused};
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::{AcquireRequest, Quorum};

fn unreadable(request: &AcquireRequest) -> &'static str {
    match request.lookup {
        Some(Lookup::Result(_)) => {
            "its result is from a later version or another program, so the work has probably been done; deploy that version again, \
             and clear the result with `lockctl clear-result` only after you have checked your books"
        }
        _ => {
            "a later version or another program has written to the key of the last run; after a rollback, deploy that version again; \
             if the job may run again, clear the last run with `clear_last_run` or `lockctl rerun KEY`, where KEY is the job's `key` \
             argument and not its name"
        }
    }
}

/// Whether a working node rejected this particular request for a reason other than a busy lock or completed work. Other
/// requests may still succeed on that node.
pub(in crate::quorum) fn is_objection(answer: &Answer) -> bool {
    matches!(answer, Answer::Ahead(_) | Answer::Unreadable | Answer::Full)
}

pub(in crate::quorum) fn error(
    quorum: &Quorum,
    request: &AcquireRequest,
    decision: Decision,
    replies: &[Reply],
) -> LockError {
    let votes = quorum.votes(replies, |_, reply| match reply.as_ref()? {
        Ok(Answer::Granted { .. }) => Some(Vote::Granted),
        Ok(Answer::Held(_) | Answer::Done(_)) => Some(Vote::Busy),
        Ok(Answer::Ahead(time)) => Some(Vote::Failed(
            format!("its clock is {time:.0?} behind the tick").into(),
        )),
        Ok(Answer::Full) => Some(Vote::Failed("it has no room for a new result".into())),
        Ok(Answer::Unreadable) => Some(Vote::Failed(unreadable(request).into())),
        Ok(Answer::Free | Answer::Marked(_) | Answer::Released { .. } | Answer::NotOurs) => None,
        Err(error) => Some(Vote::from(error)),
    });
    if decision != Decision::NoQuorum {
        return LockError::busy(&request.key, request.ttl, votes).paused_if(is_paused(replies));
    }
    let nodes = replies.len();
    let may_fail = nodes - majority(nodes);
    if let Some(error) = objection(request, replies, may_fail) {
        return error;
    }
    let reason = if nodes == 1 {
        "the lock node is unavailable".to_owned()
    } else {
        let failed = count(replies, |answer| answer.as_ref().map_or(true, is_objection));
        format!("{failed} of {nodes} lock nodes are unavailable, at most {may_fail} may be")
    };
    LockError::no_quorum(&request.key, reason, votes)
}

/// Returns a specific error if enough nodes have the same objection to rule out a majority. If fewer do, those nodes
/// may be at fault themselves, which counts as an outage.
fn objection(request: &AcquireRequest, replies: &[Reply], may_fail: usize) -> Option<LockError> {
    let answers = replies.iter().flatten().flatten();
    let kind = std::mem::discriminant::<Answer>;
    let is_shared = |answer: &&Answer| {
        answers
            .clone()
            .filter(|other| kind(other) == kind(answer))
            .count()
            > may_fail
    };
    answers.clone().filter(is_shared).find_map(|answer| {
        let key = request.key.clone();
        match answer {
            Answer::Ahead(ahead) => {
                let fix = "correct the clock of this machine";
                let reason =
                    format!("it is {ahead:.0?} later than the clocks of the lock nodes; {fix}");
                Some(LockError::InvalidTick {
                    key,
                    reason: reason.into(),
                })
            }
            Answer::Full => Some(LockError::NodesFull { key }),
            Answer::Unreadable => Some(LockError::Unreadable {
                key,
                reason: unreadable(request).into(),
            }),
            _ => None,
        }
    })
}
