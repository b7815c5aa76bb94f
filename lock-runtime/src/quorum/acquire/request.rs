//! What a caller requests from the nodes, and in which order it contacts them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::Origin;
use crate::key::LockKey;
use crate::node::{Lookup, LookupLimit, Remaining, Token};

/// The parameters of an attempt to acquire one lock.
#[derive(Clone, Debug)]
pub(crate) struct AcquireRequest {
    pub(crate) key: LockKey,
    /// The Redis key, if the lock is a semaphore permit.
    pub(crate) permit: Option<Arc<str>>,
    pub(crate) ttl: Duration,
    /// How many fencing tokens to reserve for this holder and the next ones.
    pub(crate) fence_count: u64,
    /// What the nodes look up first, to see whether the work is already done. A plain lock has no lookup.
    pub(crate) lookup: Option<Lookup>,
    pub(crate) origin: Origin,
    /// Whether the attempt goes ahead of new calls and is never rejected if the servers are overloaded. This is for
    /// nested calls, jobs, leaders, operators and calls that have already used the servers.
    pub(crate) has_priority: bool,
    /// Receives a busy lock's remaining TTL. Set for a single-key call's last attempt if the lock is likely to be busy.
    pub(crate) remaining: Option<Remaining>,
    /// The largest value that a node may return for the lookup.
    pub(crate) lookup_limit: Option<Arc<LookupLimit>>,
    pub(crate) completion: Option<Completion>,
}

/// Marks an attempt that only completes the work of a function that has ended, by storing its outcome. It has the
/// highest priority, and needs no renewal capacity because its lock is never renewed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Completion {
    /// The time from which a reduced limit no longer delays the attempt.
    pub(crate) send_by: Option<Instant>,
    /// The owner token with which the caller still holds the lock. If set, a failed attempt keeps the lock, unless it
    /// found a value to copy to the other nodes.
    pub(crate) held_as: Option<Arc<Token>>,
    /// The fencing token under which the caller has sent its outcome. It is requested again, because an attempt with a
    /// larger one would make the nodes reject every copy of that outcome, even if the attempt times out.
    pub(crate) fencing_token: Option<u64>,
}

impl AcquireRequest {
    /// The key that the nodes store for this lock or permit.
    pub(in crate::quorum) fn wire_key(&self, prefix: &str) -> Arc<str> {
        self.permit
            .clone()
            .unwrap_or_else(|| self.key.prefixed(prefix))
    }

    /// A plain lock for a new call.
    pub(crate) fn new(key: &LockKey, ttl: Duration) -> Self {
        Self {
            key: key.clone(),
            permit: None,
            ttl,
            fence_count: 0,
            lookup: None,
            origin: Origin::New,
            has_priority: false,
            remaining: None,
            lookup_limit: None,
            completion: None,
        }
    }

    /// The owner token with which the caller already holds the lock, if it does.
    pub(in crate::quorum) fn held_as(&self) -> Option<&Token> {
        self.completion.as_ref()?.held_as.as_deref()
    }

    /// The fencing token that the caller already has, if it needs that one again.
    pub(in crate::quorum) fn fencing_token(&self) -> Option<u64> {
        self.completion.as_ref()?.fencing_token
    }

    /// The size of a value that a node omitted from its response because it exceeds `lookup_limit`.
    pub(in crate::quorum) fn oversized_bytes(&self) -> Option<usize> {
        self.lookup_limit.as_ref()?.oversized_bytes()
    }
}

/// The order in which the nodes are contacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    AllAtOnce,
    /// Contacts the key's highest-ranked usable node first, and the others once it has granted the lock. This avoids
    /// split votes, but one rejection does not prove that the lock is busy.
    FirstNodeFirst,
}
