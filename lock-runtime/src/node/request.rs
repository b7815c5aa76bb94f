//! The lock requests that nodes execute, and their responses.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::redis::commands::encoder::Packed;
use super::{Deadline, LockOwner, Lookup, LookupLimit, NodeError, StoredValue, Token};

/// State shared by all requests with one owner token, from the attempt to acquire the lock until its release.
#[derive(Debug)]
pub(crate) struct Ownership {
    pub(crate) key: Arc<str>,
    pub(crate) token: Token,
    pub(crate) sent_to: SentSet,
    /// A bit set of the nodes where another release may have overtaken the first one.
    repeated_releases: AtomicU64,
    /// Whether a later proposal of the result may have freed the lock. That affects only a release that is sent or
    /// resent afterwards.
    pub(crate) is_superseded: AtomicBool,
    /// Whether a renewal found a different value under the key, such as the tombstone of a forced release.
    pub(super) was_replaced: AtomicBool,
    /// Set if the caller expects the lock to be busy and wants to learn its remaining TTL.
    pub(crate) remaining: OnceLock<Remaining>,
    pub(crate) lookup_limit: OnceLock<Arc<LookupLimit>>,
}

/// A cell in which a node that refuses a busy lock may store the lock's remaining TTL, or `None` if it has no TTL.
pub(crate) type Remaining = Arc<OnceLock<Option<Duration>>>;

impl Ownership {
    pub(crate) fn new(key: Arc<str>, token: Token) -> Arc<Self> {
        Arc::new(Self {
            key,
            token,
            sent_to: SentSet::default(),
            repeated_releases: AtomicU64::new(0),
            is_superseded: AtomicBool::new(false),
            was_replaced: AtomicBool::new(false),
            remaining: OnceLock::new(),
            lookup_limit: OnceLock::new(),
        })
    }

    pub(crate) fn record_repeated_release(&self, node: usize) {
        self.repeated_releases.fetch_or(1 << node, Ordering::AcqRel);
    }

    /// Whether another release may have overtaken the first one, which happens if that is redirected or gets `NOSCRIPT`.
    pub(crate) fn has_repeated_release(&self, node: usize) -> bool {
        self.repeated_releases.load(Ordering::Acquire) & (1 << node) != 0
    }
}

/// A lock request, shared by all nodes that it is sent to.
#[derive(Debug)]
pub(crate) struct NodeCommand {
    pub(crate) owner: Arc<Ownership>,
    pub(crate) action: Action,
    pub(crate) deadline: Deadline,
    /// If a response still counts after `deadline`, how long after the request it may arrive.
    late_timeout: Option<Duration>,
    /// Caches the encoded Redis command, with a number that identifies its form. The first node to send the request
    /// fills the cache, and most servers accept the same form.
    pub(super) packed: OnceLock<(u8, Packed)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Takes the lock if it is free, and proposes the fencing token in `fence`, if any.
    Acquire {
        ttl: Duration,
        fence: Option<Fence>,
        /// What to check before granting the lock, which is not taken if the work is already done.
        lookup: Option<Lookup>,
    },
    /// Resets the lock's TTL, or takes the lock again if it is free. Must not be sent after `until`, when the lease
    /// ends.
    Renew {
        ttl: Duration,
        /// The holder's fencing token, which a node must store when it restores the lock.
        fence: Option<Fence>,
        until: Instant,
    },
    /// Proposes a larger fencing token for a lock that the caller already owns.
    RaiseFence(Fence),
    Release {
        /// If set, the lock expires after this time instead of being deleted.
        keep: Option<Duration>,
        /// Whether the lock was held, rather than only requested. Only then does the release check whether other
        /// processes are waiting.
        was_held: bool,
        /// Whether this repeats an earlier release that was not confirmed, or only repairs a node's last-run record.
        is_retry: bool,
        /// The last-run record or result to store along with the release.
        record: Option<StoredValue>,
    },
    /// Reads the lock's current owner.
    ReadOwner,
    /// Stores an in-doubt marker, provided that the caller owns the lock and the node has no result and no other
    /// marker. A cleared result does not count.
    Mark {
        /// The fencing token of the holder.
        token: u64,
        /// The fencing token with which the key was last cleared. An existing marker with a smaller token is ignored.
        cleared: u64,
        ttl: Duration,
    },
    /// Deletes the in-doubt marker if its fencing token is in this range. The response is [`Answer::Free`].
    Unmark(RangeInclusive<u64>),
}

/// A node's response to an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The caller owns the lock on this node.
    Granted {
        /// The largest fencing token that the node had before, including that of `record`. It is 0 if there was none,
        /// or if the request had neither a new token nor a lookup.
        stored: u64,
        /// The last-run record or stored result that the lookup found, if any.
        record: Option<StoredValue>,
    },
    Held(LockOwner),
    /// The lock was not taken, because this last-run record or stored result shows that the work is done.
    Done(StoredValue),
    /// The lock was not taken, because the job's tick is this far ahead of the node's clock.
    Ahead(Duration),
    /// The lock was not taken, because the last-run record or stored result cannot be parsed.
    Unreadable,
    /// The lock was not taken, because the node has too little memory for a new result.
    Full,
    /// The node already has another call's in-doubt marker, written this long ago.
    Marked(Duration),
    /// The lock has no owner. This also acknowledges an [`Action::Unmark`].
    Free,
    /// The lock is released, or will expire after `keep`. If the release carried a record or result, the node has
    /// stored it.
    Released {
        /// Whether other processes are waiting for the lock.
        others_wait: bool,
    },
    /// The caller did not own the lock. For a release with a record or result, this means that another client holds the
    /// lock or that the node refused the value, as outdated or for lack of memory. For [`Action::Mark`], it can also
    /// mean that a result exists.
    NotOurs,
}

impl Answer {
    /// Returns the last-run record or stored result in this response, if any.
    pub(crate) fn value(&self) -> Option<&StoredValue> {
        match self {
            Self::Granted { record, .. } => record.as_ref(),
            Self::Done(record) => Some(record),
            _ => None,
        }
    }

    pub(crate) fn granted(stored: u64) -> Self {
        let record = None;
        Self::Granted { stored, record }
    }

    /// Builds the response for a key that already has `owner`. If that is the caller's own token, an earlier request
    /// with that token took the lock, which counts as a grant.
    pub(crate) fn found(owner: &[u8], token: &Token) -> Self {
        if token.is(owner) {
            Self::granted(0)
        } else {
            Self::Held(LockOwner(owner.into()))
        }
    }
}

/// A fencing token that nodes store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fence {
    pub(crate) token: u64,
    /// How long the nodes keep the token.
    pub(crate) ttl: Duration,
}

impl NodeCommand {
    pub(crate) fn new(owner: &Arc<Ownership>, action: Action, deadline: Deadline) -> Arc<Self> {
        // A late renewal can still extend its lease, until the TTL that it has set runs out.
        let late_timeout = match action {
            Action::Renew { ttl, .. } => Some(ttl),
            _ => None,
        };
        Self::with_late_timeout(owner, action, deadline, late_timeout)
    }

    pub(crate) fn with_late_timeout(
        owner: &Arc<Ownership>,
        action: Action,
        deadline: Deadline,
        late_timeout: Option<Duration>,
    ) -> Arc<Self> {
        Arc::new(Self {
            owner: Arc::clone(owner),
            action,
            deadline,
            late_timeout,
            packed: OnceLock::new(),
        })
    }

    pub(crate) fn is_renewal(&self) -> bool {
        matches!(self.action, Action::Renew { .. })
    }

    /// Whether this must be sent even to a silent server, which executes the pending acquire or `Mark` when it resumes.
    pub(crate) fn undoes_earlier_request(&self) -> bool {
        matches!(
            self.action,
            Action::Release {
                is_retry: false,
                ..
            } | Action::Unmark(_)
        )
    }

    /// Whether the response is still delivered after `deadline`.
    pub(crate) fn counts_late(&self) -> bool {
        self.late_timeout.is_some()
    }

    /// The time after which a response is useless.
    pub(crate) fn last_deadline(&self) -> Deadline {
        let mut deadline = self.deadline;
        deadline.timeout = deadline.timeout.max(self.late_timeout.unwrap_or_default());
        deadline
    }

    /// Returns the size limit in bytes for a stored result in the response, if this is an acquire with a limit above
    /// [`LookupLimit::SMALL_BYTES`]. Otherwise returns 0.
    pub(crate) fn large_result_bytes(&self) -> usize {
        match (&self.action, self.owner.lookup_limit.get()) {
            (Action::Acquire { .. }, Some(limit)) if limit.bytes > LookupLimit::SMALL_BYTES => {
                limit.bytes
            }
            _ => 0,
        }
    }

    /// Checks that the request may still be sent to `node`, and adds the node to the [`SentSet`] if the request can
    /// take the lock.
    ///
    /// Call this immediately before sending. A request that takes the lock must not follow the release, because nothing
    /// would then free the lock.
    ///
    /// # Errors
    ///
    /// Fails for an acquire or renewal if the set is sealed, and for a renewal if the lease has ended. The request must
    /// then not be sent.
    pub(crate) fn begin_send(&self, node: usize) -> Result<(), NodeError> {
        let (may_send, reason) = match &self.action {
            Action::Acquire { .. } => (self.owner.sent_to.mark(node), "decided without it"),
            Action::Renew { until, .. } => (
                Instant::now() < *until && self.owner.sent_to.mark(node),
                "the lease has ended",
            ),
            Action::Release { is_retry, .. }
                if *is_retry || self.owner.is_superseded.load(Ordering::Acquire) =>
            {
                self.owner.record_repeated_release(node);
                return Ok(());
            }
            Action::RaiseFence(_)
            | Action::Release { .. }
            | Action::ReadOwner
            | Action::Mark { .. }
            | Action::Unmark(_) => return Ok(()),
        };
        if may_send {
            Ok(())
        } else {
            Err(NodeError::not_asked(reason))
        }
    }
}

/// The nodes that may hold the lock because an acquire or renewal was sent to them. The node bits and the sealed flag
/// share one atomic word, so adding a node cannot race with sealing the set.
#[derive(Debug, Default)]
pub(crate) struct SentSet(AtomicU64);

impl SentSet {
    const SEALED: u64 = 1 << 63;

    /// Adds a node. Returns false if the set is sealed.
    fn mark(&self, node: usize) -> bool {
        let with_node = |sent| (sent & Self::SEALED == 0).then_some(sent | 1 << node);
        self.0
            .try_update(Ordering::AcqRel, Ordering::Acquire, with_node)
            .is_ok()
    }

    /// Adds every node. Used when an earlier request with the same owner token may have taken the lock on any of them.
    pub(crate) fn fill(&self) {
        self.0.fetch_or(!Self::SEALED, Ordering::AcqRel);
    }

    /// Seals the set, so that no further acquire or renewal can be sent.
    pub(crate) fn seal(&self) {
        self.0.fetch_or(Self::SEALED, Ordering::AcqRel);
    }

    /// Removes a node that is known not to hold the lock for this owner.
    pub(crate) fn clear(&self, node: usize) {
        self.0.fetch_and(!(1 << node), Ordering::AcqRel);
    }

    pub(crate) fn contains(&self, node: usize) -> bool {
        self.0.load(Ordering::Acquire) & (1 << node) != 0
    }
}

/// A search for the locks and jobs on one node.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The string that matching keys start with, including the manager's key prefix.
    pub(crate) start: String,
    pub(crate) limit: usize,
    /// The timeout for each request of the scan.
    pub(crate) timeout: Duration,
}

impl Scan {
    /// Whether [`add`](Self::add) would keep this key.
    pub(crate) fn needs(&self, found: &BTreeSet<String>, key: &str) -> bool {
        key.starts_with(&self.start)
            && (found.len() < self.limit || found.last().is_some_and(|last| key < last.as_str()))
    }

    /// Adds `key` to `found` if it matches. Only the first `limit` keys in sort order are kept, so that all nodes keep
    /// the same ones.
    pub(crate) fn add(&self, found: &mut BTreeSet<String>, key: &str) {
        if self.needs(found, key) {
            found.insert(key.to_owned());
            if found.len() > self.limit {
                found.pop_last();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_set_takes_no_node_and_keeps_those_it_has() {
        let sent = SentSet::default();
        assert!(sent.mark(0));
        assert!(sent.mark(62));
        assert!(!sent.contains(1));
        sent.seal();
        assert!(!sent.mark(3));
        assert!(!sent.contains(3));
        assert!(sent.contains(0) && sent.contains(62));
        sent.clear(0);
        assert!(!sent.contains(0));
    }
}
