//! The cause of a [`LockError::NoQuorum`], which decides whether a call skips Redis and how admission control reacts.

use std::sync::Arc;
use std::time::Duration;

use super::{LockError, NodeVote};
use crate::key::LockKey;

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
