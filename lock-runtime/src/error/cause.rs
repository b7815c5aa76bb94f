//! The cause of a [`LockError::NoQuorum`], which decides whether a call skips Redis and how admission control reacts.

use std::sync::Arc;
use std::time::Duration;

use super::redact::can_follow_key;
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
            has_verb: false,
        }
    }
}

impl LockError {
    /// Marks the reason of a `NoQuorum` as continuing the words ``lock `key` ``, as "not acquired" does. The message links
    /// any other reason with "is not available".
    pub(crate) fn with_verb(mut self) -> Self {
        if let Self::NoQuorum {
            reason, has_verb, ..
        } = &mut self
        {
            debug_assert!(
                can_follow_key(reason),
                "a log would keep the key before: {reason}"
            );
            *has_verb = true;
        }
        self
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
