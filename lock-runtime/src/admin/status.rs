//! The state of a lock, derived from its holder on each node.

use std::cmp::Reverse;
use std::time::Duration;

use super::NodeInspection;
use crate::node::Holder;
use crate::quorum::rules::votes::majority;
use crate::token::LockOwner;

/// The state of a lock across all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockStatus {
    /// One owner holds the lock on a majority of the nodes.
    #[non_exhaustive]
    Held {
        /// The owner.
        owner: LockOwner,
        /// The time until the lock expires without renewal. `None` if another program wrote it without a TTL.
        remaining: Option<Duration>,
    },
    /// The lock was [force-released](crate::LockManager::force_release), and becomes free once its owner releases it or
    /// it expires.
    #[non_exhaustive]
    Forced {
        /// The previous owner.
        owner: LockOwner,
        /// The maximum time until the lock is free.
        remaining: Option<Duration>,
    },
    /// An operator has [paused](crate::LockManager::pause) the lock on a majority of the nodes.
    #[non_exhaustive]
    Paused {
        /// The time until the pause ends. `None` if another program wrote it without a TTL.
        remaining: Option<Duration>,
    },
    /// The lock can be acquired.
    Free,
    /// No owner has a majority, but the lock cannot be acquired. For example, a process died while acquiring it, or
    /// several are competing for it right now.
    Split,
    /// Too few nodes responded. A recently restarted node does not count, because it may have lost the lock.
    Unknown,
}

impl LockStatus {
    /// Returns a machine-readable name: `held`, `forced`, `paused`, `free`, `split` or `unknown`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Forced { .. } => "forced",
            Self::Paused { .. } => "paused",
            Self::Free => "free",
            Self::Split => "split",
            Self::Unknown => "unknown",
        }
    }

    pub(super) fn of(nodes: &[NodeInspection]) -> Self {
        let needed = majority(nodes.len());
        let count = |matches: fn(&NodeInspection) -> bool| {
            nodes.iter().filter(|node| matches(node)).count()
        };
        let holders = || nodes.iter().filter_map(|node| node.holder.as_ref());
        let entries_of = |owner: &LockOwner| {
            let same = |holder: &&Holder| holder.owner.as_bytes() == owner.as_bytes();
            holders().filter(same).collect::<Vec<_>>()
        };
        let owners = holders().map(|holder| entries_of(&holder.owner));
        let strongest = owners.max_by_key(Vec::len).unwrap_or_default();
        if strongest.len() >= needed {
            return Self::of_majority(strongest, nodes.len());
        }
        let free =
            count(|node| node.holder.is_none() && node.abstains.is_none() && node.error.is_none());
        // A node that abstains may have lost the key in a restart or failover, so a missing key there proves nothing.
        let uncertain =
            count(|node| node.error.is_some() || node.abstains.is_some() && node.holder.is_none());
        if free >= needed {
            Self::Free
        } else if free.max(strongest.len()) + uncertain >= needed {
            Self::Unknown
        } else {
            Self::Split
        }
    }

    /// Returns the status of a lock that one owner has on a majority. `holders` are that owner's entries, one per node.
    fn of_majority(mut holders: Vec<&Holder>, nodes: usize) -> Self {
        let needed = majority(nodes);
        let forced = holders.iter().filter(|holder| holder.owner.was_forced());
        // A forced release leaves a tombstone that rejects the owner's renewals. The lock counts as force-released once
        // the nodes without one no longer form a majority.
        let is_forced = nodes - forced.count() < needed;
        // Sort by descending TTL to find when the owner loses its majority. A key without a TTL sorts first.
        holders.sort_by_key(|holder| Reverse(holder.remaining.unwrap_or(Duration::MAX)));
        let remaining = holders.get(needed - 1).and_then(|holder| holder.remaining);
        let mut owners = holders.iter().map(|holder| holder.owner.clone());
        let owner = owners.find(|owner| owner.was_forced() == is_forced);
        let owner = owner.unwrap_or_else(|| LockOwner(Box::default()));
        if owner.is_pause() {
            Self::Paused { remaining }
        } else if is_forced {
            Self::Forced { owner, remaining }
        } else {
            Self::Held { owner, remaining }
        }
    }
}
