//! How an attempt ends: the lock is acquired, the work is done already, or the call is refused.

pub(super) mod refusal;

use super::replies::{Reply, count, decide};
use super::rules::votes::{Decision, majority};
use super::stored::{record, records};
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Answer, Counts, Kept, KeptResult, Lookup, ResultLookup};

/// Why a caller has no lock.
#[derive(Clone, Debug)]
pub(crate) enum NotAcquired {
    /// It needs none. This record proves that the work is done.
    Done(Kept),
    Refused(LockError),
}

impl From<LockError> for NotAcquired {
    fn from(error: LockError) -> Self {
        Self::Refused(error)
    }
}

impl NotAcquired {
    /// For a caller that cannot use the record.
    pub(crate) fn into_error(self, key: &LockKey) -> LockError {
        match self {
            Self::Refused(error) => error,
            Self::Done(Kept::Run(run)) => LockError::already_done(key, (&run).into()),
            Self::Done(Kept::Result(_)) => LockError::needs_remember(key),
        }
    }
}

/// The result of a round whose votes are clear.
pub(super) fn verdict(lookup: Option<Lookup>, replies: &[Reply]) -> Decision {
    if done(lookup, replies).is_some() {
        return Decision::Done;
    }
    match decide(replies) {
        // A majority has records, but they prove nothing.
        Some(Decision::Done) => Decision::Busy,
        decision => decision.unwrap_or(Decision::NoQuorum),
    }
}

/// The record that proves that the work is done.
pub(super) fn done(lookup: Option<Lookup>, replies: &[Reply]) -> Option<Kept> {
    match lookup? {
        Lookup::Job(job) => record::done(job, replies).map(Kept::Run),
        Lookup::Result(recall) => chosen(recall, replies).map(Kept::Result),
    }
}

/// Whether a node lacks the record of work that is done. With `every`, the clock of the other nodes may be wrong instead.
pub(super) fn lacks_record(lookup: Option<Lookup>, replies: &[Reply]) -> bool {
    let has_period = matches!(lookup, Some(Lookup::Job(job)) if job.counts != Counts::Always);
    !has_period
        && count(replies, |answer| {
            matches!(answer, Ok(Answer::Granted { .. }))
        }) > 0
}

/// The result that a majority has under one token.
fn chosen(recall: ResultLookup, replies: &[Reply]) -> Option<KeptResult> {
    let results = records(replies).filter_map(Kept::result);
    let is_chosen = |result: &&KeptResult| {
        let same = results.clone().filter(|other| other.token == result.token);
        same.count() >= majority(replies.len())
    };
    let chosen = KeptResult::latest(results.clone().filter(is_chosen))?;
    (!chosen.was_cleared() && recall != ResultLookup::Clear).then(|| KeptResult {
        is_chosen: true,
        ..chosen.clone()
    })
}
