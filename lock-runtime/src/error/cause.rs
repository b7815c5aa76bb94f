//! The cause of a [`LockError::NoQuorum`], which decides whether a call skips Redis and how admission control reacts.

use std::sync::Arc;
use std::time::Duration;

use super::{LockError, NodeVote};
use crate::key::LockKey;

/// How a reason begins if it continues the words ``lock `key` ``. A message links any other with "is not available".
const VERBS: [&str; 10] = [
    "did not pass its point of no return",
    "has a result that ",
    "has no confirmed ",
    "has no mark, ",
    "may stay in doubt, ",
    "may still be in doubt, ",
    "not acquired",
    "not listed: ",
    "not renewed by ",
    "was not cleared: ",
];

pub(super) fn has_verb(reason: &str) -> bool {
    VERBS.iter().any(|verb| reason.starts_with(verb))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NoQuorumCause {
    /// A majority granted the lock, but its TTL had already passed.
    GrantedLate,
    /// Admission control did not let the attempt start.
    Rejected,
    Other,
}

impl NoQuorumCause {
    pub(crate) fn error(
        self,
        key: &LockKey,
        reason: impl Into<Arc<str>>,
        votes: Vec<NodeVote>,
    ) -> LockError {
        LockError::NoQuorum {
            key: key.clone(),
            elapsed: Duration::ZERO,
            reason: reason.into(),
            votes,
            cause: self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_does_not_determine_the_cause() {
        let key = "k".into();
        let rejected = LockError::nodes_overloaded(&key);
        let late = LockError::granted_late(&key, Duration::MAX, Duration::ZERO);
        assert!(rejected.was_rejected() && late.was_granted_late());
        for error in [rejected, late] {
            let quoted = LockError::no_quorum(&key, error.to_string(), Vec::new());
            assert!(!quoted.was_rejected() && !quoted.was_granted_late());
        }
    }

    #[test]
    fn the_cause_does_not_enlarge_the_error() {
        assert!(size_of::<LockError>() <= 80);
    }
}
