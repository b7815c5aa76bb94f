//! Records the runs of jobs with `every` and `tick`, and checks that none runs too often.
//!
//! A successful run sends its record to all nodes. A node counts as informed if its vote counted then, and no other
//! client had the lock there. After a majority was informed, no majority of the nodes may grant the lock to a later
//! caller for the same tick or period. A node that loses its data is not informed any more.

use std::collections::BTreeSet;

use super::scenario::Scenario;
use crate::node::Token;

/// The period of the jobs with `every`.
pub(super) const PERIOD: u64 = 600;

/// A job with `every` may run early by a tenth of its period, and so may the run before.
const MIN_PERIOD: u64 = PERIOD * 8 / 10;

/// The number of a run.
pub(super) type RunId = usize;

#[derive(Debug)]
struct Run {
    key: usize,
    /// `None`: the job has `every`.
    tick: Option<u64>,
    /// When its first request was queued. A period begins then.
    began_at: u64,
    /// When a majority of the nodes had granted the lock.
    granted_at: u64,
    fence: u64,
    /// The owner token.
    token: Token,
    succeeded_at: Option<u64>,
    /// The informed nodes, and when each was informed.
    informed: Vec<(usize, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    runs: Vec<Run>,
    /// The keys whose last run was cleared, with the fencing token of the clearing.
    cleared: Vec<(String, u64)>,
}

impl Jobs {
    pub(super) fn began(
        &mut self,
        (key, tick): (usize, Option<u64>),
        began_at: u64,
        granted_at: u64,
        fence: u64,
        token: Token,
    ) -> RunId {
        self.runs.push(Run {
            key,
            tick,
            began_at,
            granted_at,
            fence,
            token,
            succeeded_at: None,
            informed: Vec::new(),
        });
        self.runs.len() - 1
    }

    pub(super) fn succeeded(&mut self, run: RunId, at: u64) {
        self.runs[run].succeeded_at = Some(at);
    }

    /// A node has executed the release with the record of this token.
    pub(super) fn informed(&mut self, token: &Token, node: usize, at: u64) {
        if let Some(run) = self.runs.iter_mut().find(|run| run.token == *token) {
            run.informed.push((node, at));
        }
    }

    /// A node has cleared the runs with smaller fencing tokens.
    pub(super) fn cleared(&mut self, key: &str, fence: u64) {
        self.cleared.push((key.to_owned(), fence));
    }

    /// Whether the job has succeeded for this tick or a later one, or at all with `every`.
    pub(super) fn has_succeeded(&self, (key, tick): (usize, Option<u64>)) -> bool {
        let mut runs = self.runs.iter();
        runs.any(|run| run.key == key && run.tick >= tick && run.succeeded_at.is_some())
    }

    /// Returns a fault for each run that must not have begun.
    pub(super) fn faults(&self, scenario: &Scenario) -> Vec<String> {
        let pairs = self.runs.iter().flat_map(|run| {
            let earlier = self.runs.iter().filter(|earlier| {
                let is_same = (earlier.key, earlier.tick) == (run.key, run.tick);
                is_same && earlier.token != run.token && self.counts(earlier, run, scenario)
            });
            earlier.map(move |earlier| (earlier, run))
        });
        pairs
            .map(|(earlier, run)| {
                format!(
                    "key {} runs too often for {:?}: at {}, and again at {}",
                    run.key, run.tick, earlier.began_at, run.granted_at
                )
            })
            .collect()
    }

    /// Whether the earlier run must have prevented the later one.
    fn counts(&self, earlier: &Run, later: &Run, scenario: &Scenario) -> bool {
        let name = format!("key-{}", earlier.key);
        let mut cleared = self.cleared.iter();
        let was_cleared = cleared.any(|(key, fence)| *key == name && *fence > earlier.fence);
        // The first request of the later run may have been refused, so its time says nothing.
        let at = later.granted_at;
        let is_over = earlier.tick.is_none() && at >= earlier.began_at + MIN_PERIOD;
        let still_informed = earlier.informed.iter().filter(|(node, since)| {
            let mut restarts = scenario.incarnations[*node].iter();
            *since <= at
                && !restarts.any(|next| !next.keeps_data && (*since..=at).contains(&next.from))
        });
        // A node may get the same release several times.
        let still_informed: BTreeSet<_> = still_informed.map(|(node, _)| node).collect();
        let majority = scenario.nodes / 2 + 1;
        earlier.succeeded_at.is_some()
            && !was_cleared
            && !is_over
            && still_informed.len() >= majority
    }
}
