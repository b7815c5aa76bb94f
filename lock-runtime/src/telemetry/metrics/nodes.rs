//! Per-node metrics. In-memory nodes have none.
//!
//! `lock_node_id` identifies a Cluster, or a server without a `run_id`, by its name. It is 0 while the node does not
//! vote, and -1 once its manager is dropped. An idle process detects a failover by reading `INFO` every five seconds.
//! If two managers share a node, dropping one sets `lock_node_up` to 0 for up to a second.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::catalogue::{FAILURES, ID, ROUND_TRIP, UP, VOTES};
use super::recorders::{Key, Label};
use super::samples::Samples;
use super::{ByLabel, set};
use crate::telemetry::{Failure, NodeState};

/// How often the state of a node is recorded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The shorter poll interval used until a node first votes. The service becomes ready once enough nodes vote, so the
/// metrics should show that promptly.
const STARTUP_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of polls at the shorter interval, which amounts to five seconds.
const MAX_STARTUP_POLLS: u32 = 100;

/// The `lock_node_id` of a node whose manager was dropped. Its series remains, and 0 would make the alert skip this
/// process as one with a node that is down.
const DROPPED_ID: f64 = -1.0;

/// Builds the label that identifies a node. It is not called `node`, because many Kubernetes scrape configurations use
/// that label for the machine's name.
fn label(node: &Arc<str>) -> Label {
    Label::new("lock_node", Arc::clone(node))
}

fn failures(node: &Arc<str>) -> ByLabel {
    ByLabel::new(FAILURES, &label(node), "kind", &Failure::LABELS[..3])
}

/// The metrics of the requests to one node.
pub(crate) struct NodeMeter {
    round_trip: Arc<Samples>,
    failures: ByLabel,
}

impl fmt::Debug for NodeMeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeMeter").finish_non_exhaustive()
    }
}

impl NodeMeter {
    pub(crate) fn new(node: &Arc<str>) -> Self {
        Self {
            round_trip: Samples::new(Key::new(ROUND_TRIP, &[label(node)])),
            failures: failures(node),
        }
    }

    /// Records the round-trip time of a request that has just received its response. `sent_at` is when the request was
    /// created, so time spent queued in this process is included.
    pub(crate) fn answered(&self, sent_at: Instant) {
        let time = sent_at.elapsed();
        self.round_trip.add(time.as_secs_f64());
    }

    pub(crate) fn failed(&self, failure: Failure) {
        self.failures.count(failure.label());
    }
}

/// Returns a future that periodically records a node's state until `read_state` returns `None`. When the future ends
/// or is dropped, the node is recorded as down and not voting.
#[expect(
    clippy::unnecessary_wraps,
    reason = "without the feature, it returns `None`"
)]
pub(crate) fn watch<L: Fn() -> Option<NodeState>>(
    node: &Arc<str>,
    prefix: &str,
    database: i64,
    read_state: L,
) -> Option<impl Future<Output = ()> + use<L>> {
    let prefix = Label::new("prefix", prefix);
    let database = Label::new("db", database.to_string());
    let watched = WatchedNode {
        id: Arc::new(Key::new(ID, &[label(node), prefix, database])),
        up: Arc::new(Key::new(UP, &[label(node)])),
        votes: Arc::new(Key::new(VOTES, &[label(node)])),
        failures: failures(node),
    };
    watched.record(NodeState::default());
    Some(async move {
        let mut startup_polls = MAX_STARTUP_POLLS;
        while let Some(state) = read_state() {
            watched.record(state);
            startup_polls = if state.votes() {
                0
            } else {
                startup_polls.saturating_sub(1)
            };
            sleep(if startup_polls > 0 {
                STARTUP_INTERVAL
            } else {
                POLL_INTERVAL
            })
            .await;
        }
    })
}

struct WatchedNode {
    id: Arc<Key>,
    up: Arc<Key>,
    votes: Arc<Key>,
    failures: ByLabel,
}

impl WatchedNode {
    fn record(&self, state: NodeState) {
        for (key, is_set) in [(&self.up, state.up), (&self.votes, state.votes())] {
            set(key, if is_set { 1.0 } else { 0.0 });
        }
        set(&self.id, state.id.unwrap_or(0).into());
        self.failures.initialize_to_zero();
    }
}

impl Drop for WatchedNode {
    fn drop(&mut self) {
        self.record(NodeState::default());
        set(&self.id, DROPPED_ID);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Returns the times at which a node is polled in the first ten seconds, if its vote counts during `from..until`.
    async fn poll_times(from: Duration, until: Duration) -> Vec<Duration> {
        let began = Instant::now();
        let poll_times = RefCell::new(Vec::new());
        let read_state = || {
            let passed = began.elapsed();
            poll_times.borrow_mut().push(passed);
            let votes = (from..until).contains(&passed);
            let id = votes.then_some(1);
            (passed < 10 * POLL_INTERVAL).then_some(NodeState { up: votes, id })
        };
        let watch = watch(&"node".into(), "", 0, read_state);
        watch.expect("the feature is on").await;
        poll_times.into_inner()
    }

    /// Returns the longest interval between two polls that starts within `from..until`.
    fn longest_interval(poll_times: &[Duration], from: Duration, until: Duration) -> Duration {
        let intervals = poll_times.windows(2);
        let intervals = intervals.filter(|pair| (from..until).contains(&pair[0]));
        intervals
            .map(|pair| pair[1].saturating_sub(pair[0]))
            .max()
            .unwrap_or_default()
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_vote_is_visible_soon() {
        for from in [0, 1, 180, 999, 4_000].map(|millis| millis * MILLISECOND) {
            let poll_times = poll_times(from, Duration::MAX).await;
            let seen = poll_times
                .iter()
                .find(|at| **at >= from)
                .expect("the vote is seen");
            assert!(
                *seen <= from + STARTUP_INTERVAL + 2 * MILLISECOND,
                "{poll_times:?}"
            );
            let later = longest_interval(&poll_times, *seen, Duration::MAX);
            assert!(
                later >= POLL_INTERVAL && later <= POLL_INTERVAL + 2 * MILLISECOND,
                "{poll_times:?}"
            );
            let after = poll_times.iter().filter(|at| *at > seen).count();
            assert!(after <= 11, "once a second: {poll_times:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_never_votes_is_read_often_only_at_first() {
        let poll_times = poll_times(Duration::MAX, Duration::MAX).await;
        let soon = STARTUP_INTERVAL * MAX_STARTUP_POLLS;
        assert!(poll_times.len() <= 106, "{poll_times:?}");
        assert!(
            longest_interval(
                &poll_times,
                Duration::ZERO,
                soon.saturating_sub(POLL_INTERVAL)
            ) < 2 * STARTUP_INTERVAL
        );
        assert!(
            longest_interval(&poll_times, soon + POLL_INTERVAL, 9 * POLL_INTERVAL) >= POLL_INTERVAL,
            "{poll_times:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_loses_its_vote_is_read_once_a_second() {
        let poll_times = poll_times(Duration::ZERO, 2 * POLL_INTERVAL).await;
        assert!(poll_times.len() <= 11, "{poll_times:?}");
    }
}
