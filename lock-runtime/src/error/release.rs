//! The error returned when a release is not confirmed.

use super::NodeVote;
use crate::key::LockKey;

/// The reason a release was not confirmed. The lease has ended regardless.
#[derive(Clone)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock expired before it was released, so another caller may have held it in the meantime.
    #[non_exhaustive]
    Expired {
        /// The lock key.
        key: LockKey,
    },

    /// At least half of the nodes had already granted the lock to another client or deleted it.
    ///
    /// There may have been two holders, so check the work that was done under the lock.
    #[non_exhaustive]
    NotOwner {
        /// The lock key.
        key: LockKey,
        /// Each node's response.
        votes: Vec<NodeVote>,
    },

    /// Too few nodes confirmed the release. It is retried in the background until the lock expires.
    #[non_exhaustive]
    Unreachable {
        /// The lock key.
        key: LockKey,
        /// Each node's response.
        votes: Vec<NodeVote>,
    },
}
