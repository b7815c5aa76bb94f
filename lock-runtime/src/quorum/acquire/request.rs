//! What a caller requests from the nodes, and in which order it contacts them.

use std::sync::Arc;
use std::time::Duration;

use crate::key::LockKey;
use crate::node::{Lookup, Remaining, ResultLimit, Token};
use crate::quorum::Origin;

/// A lock that a caller wants from the nodes.
#[derive(Clone, Debug)]
pub(crate) struct AcquireRequest {
    pub(crate) key: LockKey,
    /// The key in Redis, if it is that of a permit.
    pub(crate) permit: Option<Arc<str>>,
    pub(crate) ttl: Duration,
    /// How many fencing tokens to reserve for this holder and the next ones.
    pub(crate) tokens: u64,
    /// The nodes do not grant the lock if they find that the work is done. It needs a fencing token.
    pub(crate) lookup: Option<Lookup>,
    pub(crate) origin: Origin,
    /// The caller expects a busy lock.
    pub(crate) remaining: Option<Remaining>,
    pub(crate) result_limit: Option<Arc<ResultLimit>>,
    /// The caller has the lock with this token already. So an attempt that fails releases nothing.
    pub(crate) held_as: Option<Arc<Token>>,
}

impl AcquireRequest {
    /// A plain lock for a new call.
    pub(crate) fn new(key: &LockKey, ttl: Duration) -> Self {
        Self {
            key: key.clone(),
            permit: None,
            ttl,
            tokens: 0,
            lookup: None,
            origin: Origin::New,
            remaining: None,
            result_limit: None,
            held_as: None,
        }
    }

    /// The size of a result that a node has left out of its answer.
    pub(in crate::quorum) fn large_result(&self) -> Option<usize> {
        self.result_limit.as_ref()?.exceeded_by()
    }
}

/// In which order the nodes are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    AllAtOnce,
    /// The first node of the key, and the others once it has granted. It avoids split votes, but a refusal is no proof
    /// that the lock is busy.
    FirstNodeFirst,
}
