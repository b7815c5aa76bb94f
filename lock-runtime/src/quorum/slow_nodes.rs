//! Keeps waiters away from a node that responds much later than the majority.
//!
//! Waiters register on a key's first-ranked node and request the lock there first, so its latency delays every change
//! of holder. A slow node is therefore ranked last for these requests. It still votes, and keeps its rank in a tie-break.
//!
//! If only some processes get slow responses from that node, the others slow down so that none starves. On a saturated
//! key, a process can then wait 2 s for each turn.

use std::time::Duration;

use tokio::time::sleep;

use super::Quorum;
use super::rules::votes::majority;
use crate::node::{Health, LATENCY_NOISE};
use crate::util::mutex::Locked;

/// How long this process slows down to match a waiter that it has found on a slow node.
const YIELD_PERIOD: Duration = Duration::from_secs(2);

impl Quorum {
    /// The key's ranking, with the slow nodes moved to the end.
    pub(super) fn ranks_with_slow_last(&self, wire_key: &str) -> Vec<usize> {
        let health = self.health(wire_key);
        let mut ranks = self.ranks(wire_key);
        ranks.sort_by_key(|&node| is_slow(&health, node));
        ranks
    }

    /// Returns the order in which a waiter requests the lock from the nodes.
    ///
    /// A node can be slow for only some processes. One that still waits on it learns of each release late, and would
    /// starve. If such a process was seen recently and the key's first node is slow, this function sleeps for that
    /// node's latency and keeps the node first.
    pub(super) async fn ranks_for_request(&self, wire_key: &str) -> Vec<usize> {
        let seen_at = *self.slow_waiter_seen_at.locked();
        if seen_at.is_some_and(|at| self.context.since(at) < YIELD_PERIOD) {
            let health = self.health(wire_key);
            let ranks = self.ranks(wire_key);
            if is_slow(&health, ranks[0])
                && let Some(latency) = health[ranks[0]].latency()
            {
                sleep(latency.min(self.node_timeout)).await;
                return ranks;
            }
        }
        self.ranks_with_slow_last(wire_key)
    }

    pub(crate) fn has_slow_node(&self, wire_key: &str) -> bool {
        let health = self.health(wire_key);
        (0..health.len()).any(|node| is_slow(&health, node))
    }

    /// Records that a release found a waiter on `node`, if that node is slow.
    pub(super) fn record_waiter_on(&self, node: usize, wire_key: &str) {
        if is_slow(&self.health(wire_key), node) {
            *self.slow_waiter_seen_at.locked() = Some(self.context.now());
        }
    }

    fn health(&self, wire_key: &str) -> Vec<Health> {
        self.nodes
            .iter()
            .map(|node| node.health(wire_key))
            .collect()
    }
}

/// Whether the node times out, or a majority responds more than twice as fast after allowing for [`LATENCY_NOISE`]. The
/// comparison is relative, so neither a long distance to all nodes nor a stall of this process makes a node slow.
fn is_slow(health: &[Health], node: usize) -> bool {
    let Some(latency) = health[node].latency() else {
        return health[node] == Health::TimingOut;
    };
    let limit = latency.saturating_sub(LATENCY_NOISE) / 2;
    let latencies = health.iter().filter_map(|other| other.latency());
    latencies.filter(|other| *other < limit).count() >= majority(health.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow_nodes(millis: &[u64]) -> Vec<usize> {
        let latencies = millis.iter().copied().map(Duration::from_millis);
        let health: Vec<_> = latencies.map(Health::Responsive).collect();
        (0..health.len())
            .filter(|&node| is_slow(&health, node))
            .collect()
    }

    #[test]
    fn only_a_node_far_behind_a_majority_is_slow() {
        assert_eq!(slow_nodes(&[52, 2, 2]), [0]);
        assert_eq!(slow_nodes(&[2, 60, 3, 250, 5]), [1, 3]);
        for healthy in [
            &[250][..],
            &[0, 0, 15],
            &[80, 80, 80],
            &[80, 80, 120],
            &[1, 90, 90],
        ] {
            assert!(slow_nodes(healthy).is_empty(), "{healthy:?}");
        }
    }
}
