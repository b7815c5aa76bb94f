//! The congestion window: how many requests a manager makes concurrently on one shard.
//!
//! The limit is halved if most requests of one round trip time out, and raised by each response that is in time.
//! A few timeouts are tolerated, because an uneven network causes them at any load.

use std::time::{Duration, Instant};

use super::Priority;
use super::load::Load;
use crate::node::Lag;

/// The limit for healthy servers, which applies to each kind of attempt separately. More attempts could saturate the
/// connections and make them time out.
pub(super) const MAX_LIMIT: u32 = 256;

/// The limit is halved once this share of the concurrent requests has timed out.
const TIMEOUT_SHARE: f64 = 2.0 / 3.0;

/// A response that takes at most this share of `node_timeout` longer than the fastest one has found the servers nearly
/// idle. It adds one to the limit, which therefore doubles in each round trip.
const IDLE_SHARE: f64 = 0.2;

/// While the limit is not reduced, the fastest response time rises by 1 ms in this many milliseconds, so that it follows
/// a route that has become longer. The queue of an overloaded server grows much faster.
const AGING_DIVISOR: u32 = 100;

/// What a slower response adds to the limit. It is small, because the servers may be close to their capacity.
const GROWTH: f64 = 0.25;

/// The servers count as overloaded once they have begun to time out this many times while requests were waiting. A pause
/// does that only once, whereas an overload returns each time that the limit grows.
const EPISODES_FOR_OVERLOAD: u32 = 2;

/// A response that is overdue for this many times `node_timeout` is stuck in a long queue. A route that is this slow could
/// hardly keep a connection open.
const FAR_BEHIND_TIMEOUTS: u32 = 3;

/// For how long the window remembers congestion, as a multiple of `node_timeout`.
const MEMORY_TIMEOUTS: u32 = 12;

/// A request that counts towards the limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    priority: Priority,
    round_trip: u64,
    started: Instant,
}

#[derive(Debug)]
pub(super) struct CongestionWindow {
    limit: f64,
    /// The requests in progress, by [`Priority`].
    in_use: [u32; Priority::ALL.len()],
    /// The number of the current round trip. It ends with a cut, or with the response to a request that started in it.
    round_trip: u64,
    /// The round trip that followed the last cut. Earlier requests say nothing about the reduced limit.
    first_after_cut: u64,
    /// The most requests that were in progress during the current round trip.
    peak: u32,
    /// How many requests have timed out during the current round trip.
    timeouts: u32,
    /// When a request last timed out, or was still overdue.
    pub(super) timed_out_at: Option<Instant>,
    /// When the servers were last slow or unavailable, or a request was waiting.
    needed_at: Instant,
    /// How often the servers have begun to time out since they were last healthy.
    episodes: u32,
    /// Whether a server has been [far behind](FAR_BEHIND_TIMEOUTS) since the limit was reduced.
    was_far_behind: bool,
    /// When the limit was first reduced, or the servers were last known to respond in time since then.
    responded_at: Instant,
    /// The fastest recent response time, which estimates the network's share of a response time.
    fastest: Duration,
    /// When `fastest` was last updated.
    measured_at: Instant,
}

impl CongestionWindow {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            limit: MAX_LIMIT.into(),
            in_use: Default::default(),
            round_trip: 1,
            first_after_cut: 0,
            peak: 0,
            timeouts: 0,
            timed_out_at: None,
            needed_at: now,
            episodes: 0,
            was_far_behind: false,
            responded_at: now,
            fastest: Duration::MAX,
            measured_at: now,
        }
    }

    pub(super) fn start(&mut self, priority: Priority, now: Instant) -> Ticket {
        self.in_use[priority as usize] += 1;
        self.peak = self.peak.max(self.total());
        Ticket {
            priority,
            round_trip: self.round_trip,
            started: now,
        }
    }

    pub(super) fn finish(&mut self, ticket: Ticket) {
        self.in_use[ticket.priority as usize] -= 1;
    }

    pub(super) fn in_use(&self, priority: Priority) -> u32 {
        self.in_use[priority as usize]
    }

    pub(super) fn is_reduced(&self) -> bool {
        self.limit < MAX_LIMIT.into()
    }

    pub(super) fn is_full(&self) -> bool {
        f64::from(self.total() + 1) > self.limit
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.episodes >= EPISODES_FOR_OVERLOAD
    }

    /// Whether an overload may be building up. Releases cannot wait for proof, because those of long calls would fill a
    /// server's queue for seconds before the timeouts have returned often enough.
    pub(super) fn may_be_overloaded(&self) -> bool {
        self.episodes > 0 || self.was_far_behind
    }

    /// Whether even a minimal load has long had no response in time, although no long queue has formed. Probably only
    /// this process gets late responses, so holding its releases back would just block the others.
    pub(super) fn has_slow_route(&self, load: &Load) -> bool {
        self.is_reduced()
            && !self.was_far_behind
            && load.has_passed(MEMORY_TIMEOUTS, self.responded_at)
    }

    /// Records the servers' state, and forgets congestion that has ended.
    pub(super) fn observe(&mut self, load: &Load, has_waiters: bool) {
        if load.lag == Lag::Behind {
            self.timed_out_at = Some(load.now);
        }
        let is_far_behind = load
            .overdue_since
            .is_some_and(|since| load.has_passed(FAR_BEHIND_TIMEOUTS, since));
        self.was_far_behind = is_far_behind || self.was_far_behind && self.is_reduced();
        if !self.is_reduced() {
            return;
        }
        if has_waiters || load.lag != Lag::CaughtUp {
            self.needed_at = load.now;
        }
        // If even a minimal load times out, the cause is not an overload.
        if load.has_passed(MEMORY_TIMEOUTS, self.responded_at) {
            self.episodes = 0;
        }
        if load.has_passed(MEMORY_TIMEOUTS, self.needed_at) {
            self.limit = MAX_LIMIT.into();
            self.episodes = 0;
        }
    }

    /// Records that a majority has responded in time.
    pub(super) fn record_response(&mut self, ticket: Ticket, now: Instant, node_timeout: Duration) {
        let delay = self.measure_delay(ticket, now);
        if self.is_reduced() && ticket.round_trip >= self.first_after_cut {
            self.responded_at = now;
            self.raise(delay < node_timeout.mul_f64(IDLE_SHARE));
        }
        if ticket.round_trip == self.round_trip {
            self.begin_round_trip();
        }
    }

    /// Records that a request got no majority. That only matters if it timed out on servers that are available.
    pub(super) fn record_failure(&mut self, ticket: Ticket, load: &Load, has_waiters: bool) {
        if load.lag == Lag::Unavailable || !load.has_passed(1, ticket.started) {
            return;
        }
        self.timed_out_at = Some(load.now);
        self.needed_at = load.now;
        if ticket.round_trip < self.first_after_cut {
            return;
        }
        self.timeouts += 1;
        // Cutting the part of the limit that was not in use would have no effect.
        let used = self.limit.min(self.peak.into());
        if f64::from(self.timeouts) < used * TIMEOUT_SHARE {
            return;
        }
        let had_recovered = self.round_trip > self.first_after_cut;
        if had_recovered && has_waiters {
            self.episodes = self.episodes.saturating_add(1);
            self.responded_at = load.now;
        }
        if !self.is_reduced() {
            self.responded_at = load.now;
        }
        self.limit = (used / 2.0).max(1.0);
        self.begin_round_trip();
        self.first_after_cut = self.round_trip;
    }

    /// Updates the fastest response time, and returns how much longer this response took.
    fn measure_delay(&mut self, ticket: Ticket, now: Instant) -> Duration {
        // Otherwise the standing queue of a long overload would count as part of the route.
        if !self.is_reduced() {
            let aging = now.saturating_duration_since(self.measured_at) / AGING_DIVISOR;
            self.fastest = self.fastest.saturating_add(aging);
        }
        let took = now.saturating_duration_since(ticket.started);
        self.fastest = self.fastest.min(took);
        self.measured_at = now;
        took.saturating_sub(self.fastest)
    }

    fn raise(&mut self, servers_are_idle: bool) {
        // A limit that is far from being reached has not been tested.
        if 2.0 * f64::from(self.peak) + 1.0 < self.limit {
            return;
        }
        let step = if servers_are_idle {
            1.0
        } else if self.is_overloaded() {
            // A small limit grows faster in proportion, which evens out the shares of the processes.
            GROWTH / self.limit.sqrt()
        } else {
            GROWTH
        };
        self.limit = (self.limit + step).min(MAX_LIMIT.into());
        if !self.is_reduced() {
            self.episodes = 0;
        }
    }

    fn begin_round_trip(&mut self) {
        self.round_trip += 1;
        self.peak = self.total();
        self.timeouts = 0;
    }

    fn total(&self) -> u32 {
        self.in_use.iter().sum()
    }
}
