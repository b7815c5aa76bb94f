//! Summarizes the nodes' [`Lag`] for one shard. A request needs only a majority, so a slow minority is ignored.

use std::time::{Duration, Instant};

use crate::node::{Lag, ShardId};
use crate::quorum::Quorum;

/// The state of a shard's servers and of the manager at one moment.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) now: Instant,
    pub(super) node_timeout: Duration,
    /// The lag of the slowest node in the fastest majority.
    pub(super) lag: Lag,
    /// When the oldest outstanding request of any node timed out, unless a majority has caught up.
    pub(super) overdue_since: Option<Instant>,
    pub(super) is_shutting_down: bool,
}

impl Load {
    pub(super) fn of(quorum: &Quorum, shard: ShardId) -> Self {
        let lag = majority_lag(quorum, shard);
        let overdue_since = match lag {
            Lag::CaughtUp => None,
            Lag::Behind | Lag::Unavailable => quorum
                .nodes
                .iter()
                .filter_map(|node| node.overdue_since(shard))
                .min(),
        };
        Self {
            now: quorum.context.now(),
            node_timeout: quorum.node_timeout,
            lag,
            overdue_since: overdue_since.map(Into::into),
            is_shutting_down: !quorum.context.lifecycle.is_open(),
        }
    }

    /// Whether this many times `node_timeout` have passed since `event`.
    pub(super) fn has_passed(&self, timeouts: u32, event: Instant) -> bool {
        self.now.saturating_duration_since(event) >= self.node_timeout.saturating_mul(timeouts)
    }
}

fn majority_lag(quorum: &Quorum, shard: ShardId) -> Lag {
    let mut caught_up = 0;
    let mut behind = 0;
    for node in &quorum.nodes {
        match node.lag(shard) {
            Lag::CaughtUp => caught_up += 1,
            Lag::Behind => behind += 1,
            Lag::Unavailable => {}
        }
        if caught_up >= quorum.majority() {
            return Lag::CaughtUp;
        }
    }
    if caught_up + behind >= quorum.majority() {
        Lag::Behind
    } else {
        Lag::Unavailable
    }
}
