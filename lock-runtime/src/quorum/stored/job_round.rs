//! What a job adds to a round. Each node checks the job's [last-run record](super::record) before it grants the lock.
//!
//! 1. **The replies can prove that the job is [`done`].** With `tick` or `cron`, one node's record among a quorum of
//!    votes is enough, and the release copies it to the nodes that lack it. With `every`, a node whose clock has stopped
//!    would report the job as done forever, so the job runs whenever a majority grants the lock.
//! 2. **A node that missed an operator's clearing is repaired** and asked again: [`clear_outdated`].
//! 3. **A granted round keeps the last run**, on which the next record is based: [`finish`].

use std::sync::Arc;
use std::time::Duration;

use super::{Found, values};
use crate::error::LockError;
use crate::node::{
    Action, Answer, Job, NodeCommand, Ownership, Record, RecordValidity, StoredRecord, StoredValue,
    latest,
};
use crate::quorum::acquire::round::Round;
use crate::quorum::replies::{Inbox, IsDecided, Reply};
use crate::quorum::rules::done::{JobVote, is_done, is_outdated, last_cleared};
use crate::quorum::rules::votes::Decision;

/// Returns the latest last-run record if the replies prove that the job is done.
pub(super) fn done(job: Job, replies: &[Reply]) -> Option<StoredRecord> {
    let is_done = is_done(&job_votes(replies), job.validity == RecordValidity::Always);
    last_run(replies).1.filter(|_| is_done)
}

/// Clears the last-run record on nodes that missed an operator's clearing, and requests the lock from them again.
/// Returns the new decision.
pub(super) async fn clear_outdated(round: &Round, decision: Decision) -> Decision {
    let (last, outdated) = round.read(|replies| {
        let last = last_cleared(job_votes(replies));
        let outdated = job_votes(replies).map(|node| is_outdated(node, last));
        (last, outdated.collect::<Vec<_>>())
    });
    if !outdated.contains(&true) {
        return decision;
    }
    let quorum = &round.grant.quorum;
    // A fresh token owns no lock, so the release below only writes the empty record.
    let Ok(token) = quorum.context.owner_tokens.fresh(None) else {
        return decision;
    };
    let owner = Ownership::new(Arc::clone(&round.grant.owner.key), token);
    let action = Action::Release {
        keep: None,
        was_held: false,
        is_retry: true,
        record: Some(StoredValue::Run(StoredRecord::new(Record::empty(
            last,
            Duration::ZERO,
        )))),
    };
    let command = NodeCommand::new(&owner, action, quorum.deadline());
    let needs_all: IsDecided = |_| false;
    let inbox = Inbox::new(quorum.nodes.len(), needs_all);
    inbox.send(&quorum.nodes, &command, |node, _| outdated[node]);
    inbox.wait_for_all().await;
    round.ask(|node| outdated[node]);
    round.wait_for_decision().await
}

/// Keeps the latest run and clearing that the nodes reported, and has the fencing token accepted.
pub(super) async fn finish(round: &mut Round) -> Result<(), LockError> {
    let (cleared, last_run) = round.read(last_run);
    round.grant.found = Found::Job { cleared, last_run };
    round.settle_fence().await
}

/// Converts each node's reply to its vote on whether the job is done.
fn job_votes(replies: &[Reply]) -> impl Iterator<Item = JobVote> + Clone {
    replies.iter().map(|reply| match reply {
        None => JobVote::Pending,
        Some(Ok(Answer::Granted { record, .. })) => JobVote::Granted {
            cleared: record
                .as_ref()
                .and_then(StoredValue::run)
                .map_or(0, |stored| stored.record.order.cleared),
        },
        Some(Ok(Answer::Done(StoredValue::Run(stored)))) => JobVote::Done {
            cleared: stored.record.order.cleared,
            token: stored.record.order.token,
        },
        Some(Ok(Answer::Held(_))) => JobVote::Held,
        Some(_) => JobVote::Failed,
    })
}

/// The fencing token of the last clearing, and the last run after it.
fn last_run(replies: &[Reply]) -> (u64, Option<StoredRecord>) {
    let (cleared, last) = latest(values(replies).filter_map(StoredValue::run));
    (cleared, last.cloned())
}
