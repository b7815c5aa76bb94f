//! Summarizes the nodes' [`Lag`] for one shard. An attempt needs only a majority, so a slow minority is ignored.

use std::time::{Duration, Instant};

use smallvec::SmallVec;

use crate::node::{Lag, ShardId};
use crate::quorum::Quorum;

/// The state of a shard's servers at one moment.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) now: Instant,
    pub(super) node_timeout: Duration,
    majority: usize,
    /// The nodes that are reachable and may vote.
    lags: SmallVec<[Lag; 5]>,
}

/// A round trip to the slowest node of the fastest majority.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// The time in the server's queue, as a multiple of the time that is allowed. Above 1, the round trip is slow.
    pub(super) queueing: f64,
    pub(super) has_timed_out: bool,
}

impl Load {
    pub(super) fn of(quorum: &Quorum, shard: ShardId) -> Self {
        let nodes = quorum.nodes.iter();
        Self {
            now: quorum.runtime.now(),
            node_timeout: quorum.node_timeout,
            majority: quorum.majority(),
            lags: nodes.filter_map(|node| node.lag(shard)).collect(),
        }
    }

    /// Whether too few nodes can vote, so that an attempt fails without adding to any load.
    pub(super) fn is_outage(&self) -> bool {
        self.lags.len() < self.majority
    }

    /// Whether no majority has answered all requests that are older than its target.
    pub(super) fn is_behind(&self) -> bool {
        !self.has_majority(|lag| lag.is_within_target(self.now, self.node_timeout))
    }

    /// Whether no majority has answered all requests that have timed out.
    pub(super) fn is_timing_out(&self) -> bool {
        !self.has_majority(|lag| lag.age(self.now) < self.node_timeout)
    }

    /// The longest round trip to a majority that does not count as slow.
    pub(super) fn target(&self) -> Duration {
        let targets = self.lags.iter().map(|lag| lag.target(self.node_timeout));
        let mut targets: SmallVec<[_; 5]> = targets.collect();
        targets.sort_unstable();
        let target = targets.get(self.majority - 1).copied();
        target.unwrap_or(self.node_timeout)
    }

    /// Returns the latest round trip, if a majority has answered a request that was sent at `since` or later.
    pub(super) fn sample_since(&self, since: Instant) -> Option<Sample> {
        let sample = |lag: &Lag| {
            let took = lag.latest.filter(|latest| since <= latest.sent)?.took;
            let allowed = lag.target(self.node_timeout).saturating_sub(lag.baseline);
            Some(Sample {
                queueing: took.saturating_sub(lag.baseline).div_duration_f64(allowed),
                has_timed_out: took > self.node_timeout,
            })
        };
        let mut samples: SmallVec<[_; 5]> = self.lags.iter().filter_map(sample).collect();
        samples.sort_unstable_by(|a, b| a.queueing.total_cmp(&b.queueing));
        samples.get(self.majority - 1).copied()
    }

    fn has_majority(&self, holds: impl Fn(&Lag) -> bool) -> bool {
        let mut matching = self.lags.iter().filter(|lag| holds(lag));
        matching.nth(self.majority - 1).is_some()
    }
}
