//! The error of a release.

use super::NodeVote;
use crate::key::LockKey;

/// Why a release was not confirmed. The lease has ended in every case.
#[derive(Clone)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock had expired before it was released. Another caller may have held it since then.
    #[non_exhaustive]
    Expired {
        /// The lock.
        key: LockKey,
    },

    /// Most nodes had already given the lock to another client, or had deleted it.
    #[non_exhaustive]
    NotOwner {
        /// The lock.
        key: LockKey,
        /// The answer of each node.
        votes: Vec<NodeVote>,
    },

    /// Too few nodes confirmed the release. It is retried in the background until the lock expires.
    #[non_exhaustive]
    Unreachable {
        /// The lock.
        key: LockKey,
        /// The answer of each node.
        votes: Vec<NodeVote>,
    },
}
