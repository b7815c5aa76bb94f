//! Determines the outcome of an attempt: the lock is acquired, the work is already done, or the call is rejected.

pub(super) mod refusal;

use super::replies::{Reply, decide};
use super::rules::votes::Decision;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Lookup, StoredValue};

/// Why a caller did not get the lock.
#[derive(Clone, Debug)]
pub(crate) enum NotAcquired {
    /// The work is already done, as this last-run record or stored result proves.
    Done(StoredValue),
    Error(LockError),
}

impl From<LockError> for NotAcquired {
    fn from(error: LockError) -> Self {
        Self::Error(error)
    }
}

impl NotAcquired {
    /// Converts to an error, for a caller that cannot use the last-run record or stored result.
    pub(crate) fn into_error(self, key: &LockKey) -> LockError {
        match self {
            Self::Error(error) => error,
            Self::Done(StoredValue::Run(run)) => LockError::already_done(key, (&run).into()),
            Self::Done(StoredValue::Result(_)) => LockError::needs_remember(key),
        }
    }
}

/// Decides a round that has enough replies, taking last-run records and stored results into account.
pub(super) fn verdict(lookup: Option<Lookup>, replies: &[Reply]) -> Decision {
    if lookup.is_some_and(|lookup| lookup.done(replies).is_some()) {
        return Decision::Done;
    }
    match decide(replies) {
        // A majority reported the work as done, but their records are outdated or disagree.
        Some(Decision::Done) => Decision::Busy,
        decision => decision.unwrap_or(Decision::NoQuorum),
    }
}
