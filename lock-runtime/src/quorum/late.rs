//! Waits beyond `node_timeout` for the responses to a holder's own result or in-doubt marker.
//!
//! A slow server has usually executed a request that timed out, so sending it again would only lengthen its queue. The
//! timeout still counts for admission control and in the metrics, but the response replaces it in the [`Inbox`]. If the
//! connection closes, an error replaces it instead.

use std::time::Duration;

use tokio::time::timeout;

use super::Quorum;
use super::replies::{Collector, Inbox, Reply};
use crate::node::Lag;

/// How often a wait checks whether it is still needed, because nodes and leases change without waking it.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Whether an available node with this reply can still be part of the majority that the caller needs.
pub(super) type CanVote = fn(&Reply) -> bool;

impl Quorum {
    /// Waits while `may_wait` holds, and a majority is possible with the overdue responses but not without them. The
    /// caller must limit the duration.
    pub(super) async fn wait_for_late_responses<C: Collector>(
        &self,
        inbox: &Inbox<C>,
        wire_key: &str,
        can_vote: CanVote,
        mut may_wait: impl FnMut() -> bool,
    ) {
        while inbox.depends_on_late_responses()
            && self.needs_overdue_nodes(inbox, wire_key, can_vote)
            && may_wait()
        {
            let _ = timeout(CHECK_INTERVAL, inbox.wait_for_late_decision()).await;
        }
    }

    fn needs_overdue_nodes<C: Collector>(
        &self,
        inbox: &Inbox<C>,
        wire_key: &str,
        can_vote: CanVote,
    ) -> bool {
        let shard = self.shard("", wire_key);
        let is_available = |node: &usize| self.nodes[*node].lag(shard) != Lag::Unavailable;
        let nodes = 0..self.nodes.len();
        // A silent node may be frozen, so it is only awaited if the others are too few.
        let awaits_silent = nodes.clone().filter(is_available).count() < self.majority();
        let mut overdue = 0;
        let mut others = 0;
        for node in nodes {
            match inbox.reply(node) {
                (_, true) => overdue += usize::from(awaits_silent || is_available(&node)),
                (reply, false) => {
                    let has_responded = matches!(reply, Some(Ok(_)));
                    others +=
                        usize::from(can_vote(&reply) && (has_responded || is_available(&node)));
                }
            }
        }
        others < self.majority() && others + overdue >= self.majority()
    }
}
