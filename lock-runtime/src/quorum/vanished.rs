//! Detects a lock that has vanished from the nodes, as after a flush or an eviction.
//!
//! Until a lease's deadline, a majority of the nodes has its lock or abstains. If a voting majority responds without it,
//! some node has therefore lost the lock, and another caller may have acquired it. This is only reported, because
//! cancelling would stop every running function when a single server restarts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::{Quorum, Tenure};

/// Counts the nodes that lack a lock in one renewal, or in the release that ends its lease. Rounds are never combined,
/// because a lock can move between the nodes without being lost.
#[derive(Debug)]
pub(super) struct MissingVotes {
    /// The lease's deadline when the round began. After that, a node's copy may simply have expired.
    until: Instant,
    /// A bit set of the nodes.
    nodes: AtomicU64,
    tenure: Arc<Tenure>,
}

impl MissingVotes {
    pub(super) fn new(until: Instant, tenure: &Arc<Tenure>) -> Self {
        Self {
            until,
            nodes: AtomicU64::new(0),
            tenure: Arc::clone(tenure),
        }
    }

    pub(super) fn of_release(tenure: &Arc<Tenure>) -> Option<Self> {
        Some(Self::new(*tenure.last_deadline.get()?, tenure))
    }

    pub(super) fn add(&self, quorum: &Quorum, node: usize) {
        if quorum.context.now() >= self.until {
            return;
        }
        let bit = 1 << node;
        let nodes = self.nodes.fetch_or(bit, Ordering::Relaxed) | bit;
        if nodes.count_ones() as usize >= quorum.majority() {
            self.tenure.losses.report_vanished(&quorum.context.counters);
        }
    }
}
