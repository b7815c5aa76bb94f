//! Measures how far a server is behind with the requests on one connection. [Admission control] uses this to decide how
//! many attempts may start. It never affects a vote.
//!
//! A round trip consists of a *baseline*, which is the distance to the server, and of the time spent in the server's
//! queue. Only the second part shows an overload.
//!
//! [Admission control]: crate::quorum

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::LATENCY_NOISE;
use crate::util::mutex::Locked;

/// Requests may queue for this share of the time between the baseline and `node_timeout`. The rest absorbs the variation
/// between requests, and the time that a fleet needs to slow down.
const QUEUEING_SHARE_DIVISOR: u32 = 3;

/// After this many successive round trips that were slow but in time, the fastest of them becomes the baseline. Each of
/// them has reduced the attempts, so the likely cause is the network. If it was a run of large batches of renewals
/// instead, the next fast round trip restores the baseline.
const ROUND_TRIPS_FOR_NEW_BASELINE: u32 = 8;

/// How many send times a meter keeps room for after a burst.
const IDLE_CAPACITY: usize = 1024;

/// Identifies the servers that store a key: one shard of a Cluster, or else all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShardId(pub(crate) u16);

#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundTrip {
    pub(crate) sent: Instant,
    pub(crate) took: Duration,
}

/// A snapshot of a [`LagMeter`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    /// The shortest round trip.
    pub(crate) baseline: Duration,
    /// When the oldest request without a response was sent. A request that has timed out still counts, because the
    /// server still has to execute it.
    pub(crate) oldest: Option<Instant>,
    pub(crate) latest: Option<RoundTrip>,
}

impl Lag {
    /// The longest round trip that does not count as slow. A long route varies more than a short one, so twice the
    /// baseline is always allowed if it is in time.
    pub(crate) fn target(&self, node_timeout: Duration) -> Duration {
        let spare = node_timeout.saturating_sub(self.baseline);
        let allowed = (spare / QUEUEING_SHARE_DIVISOR).max(self.baseline.min(spare));
        self.baseline.saturating_add(allowed.max(LATENCY_NOISE))
    }

    /// Whether the server has answered all requests that are older than the target.
    pub(crate) fn is_within_target(&self, now: Instant, node_timeout: Duration) -> bool {
        // No target is below the noise, so a healthy server needs no division.
        let age = self.age(now);
        age <= LATENCY_NOISE || age <= self.target(node_timeout)
    }

    /// How long the oldest request has been waiting for its response.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        let oldest = self.oldest.unwrap_or(now);
        now.saturating_duration_since(oldest)
    }
}

/// Times the requests of one connection, whose responses arrive in order. A Redis connection records the commands that
/// it writes together as one request, so that a burst needs only two clock reads.
#[derive(Debug, Default)]
pub(crate) struct LagMeter(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    node_timeout: Duration,
    /// When each request without a response was sent, oldest first. The connection limits their number.
    sent: VecDeque<Instant>,
    baseline: Option<Duration>,
    latest: Option<RoundTrip>,
    slow_streak: Option<SlowStreak>,
}

/// Successive round trips that exceeded the target, but not `node_timeout`.
#[derive(Clone, Copy, Debug)]
struct SlowStreak {
    length: u32,
    fastest: Duration,
    /// When the last one ended. Requests that overlap it do not count, because one stall delays them all.
    ended: Instant,
}

impl LagMeter {
    pub(crate) fn new(node_timeout: Duration) -> Self {
        Self(Mutex::new(State {
            node_timeout,
            ..State::default()
        }))
    }

    pub(crate) fn record_request(&self, now: Instant) {
        self.0.locked().sent.push_back(now);
    }

    /// Records the response to the oldest request.
    pub(crate) fn record_response(&self, now: Instant) {
        let mut state = self.0.locked();
        let Some(sent) = state.sent.pop_front() else {
            return;
        };
        if state.sent.is_empty() && state.sent.capacity() > IDLE_CAPACITY {
            state.sent.shrink_to(IDLE_CAPACITY);
        }
        let took = now.saturating_duration_since(sent);
        let round_trip = RoundTrip { sent, took };
        state.latest = Some(round_trip);
        state.update_baseline(round_trip, now);
    }

    pub(crate) fn read(&self) -> Lag {
        self.0.locked().lag()
    }
}

impl State {
    fn lag(&self) -> Lag {
        Lag {
            baseline: self.baseline.unwrap_or_default(),
            oldest: self.sent.front().copied(),
            latest: self.latest,
        }
    }

    fn update_baseline(&mut self, RoundTrip { sent, took }: RoundTrip, now: Instant) {
        if took > self.node_timeout {
            self.slow_streak = None;
            return;
        }
        self.baseline = Some(self.baseline.map_or(took, |baseline| baseline.min(took)));
        if took <= self.lag().target(self.node_timeout) {
            self.slow_streak = None;
            return;
        }
        let streak = self.slow_streak.get_or_insert(SlowStreak {
            length: 0,
            fastest: took,
            ended: sent,
        });
        streak.fastest = streak.fastest.min(took);
        if streak.ended <= sent {
            streak.length += 1;
            streak.ended = now;
        }
        if streak.length == ROUND_TRIPS_FOR_NEW_BASELINE {
            self.baseline = Some(streak.fastest);
            self.slow_streak = None;
        }
    }
}
