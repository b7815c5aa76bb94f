//! The congestion window: how many attempts a manager makes concurrently on one shard.
//!
//! The limit is adjusted once per round trip. A slow round trip cuts it, and any other raises it if it was reached. In
//! a large fleet, even one attempt per process can be too much, so a limit below 1 spaces the attempts out instead.

use std::time::Instant;

use super::Priority;
use super::load::{Load, Sample};

/// The limit for healthy servers. More attempts could saturate the connections and make them time out.
pub(super) const MAX_LIMIT: f64 = 256.0;

/// At this limit, an attempt starts about every 1.3 s with the default `node_timeout`.
const MIN_LIMIT: f64 = 1.0 / 16.0;

/// A slow round trip reduces the limit in proportion to its queueing time, and at least to this share.
const MILDEST_CUT: f64 = 0.8;

/// Below a limit of 1, a cut leaves at least this share.
const DEEPEST_CUT_BELOW_ONE: f64 = 0.5;

/// A round trip with less [queueing](Sample::queueing) than this found the servers nearly idle, and doubles the limit.
const IDLE_QUEUEING: f64 = 0.1;

/// Any other round trip within the target adds this multiple of the limit's square root. A small limit then grows
/// faster in proportion, which evens out the shares of the processes.
const GROWTH: f64 = 0.25;

/// The servers count as overloaded once they have become slow this many times while calls were waiting. A pause or a
/// longer route makes them slow only once, whereas an overload returns each time that the limit grows.
const EPISODES_FOR_OVERLOAD: u32 = 3;

/// For how long the window remembers congestion, as a multiple of `node_timeout`.
const MEMORY_TIMEOUTS: u32 = 8;

#[derive(Debug)]
pub(super) struct Window {
    limit: f64,
    /// The attempts in progress, by [`Priority`]. The limit applies to each number separately.
    in_use: [u32; 2],
    /// The most attempts of one priority that were in progress since the last adjustment.
    peak: u32,
    last_start: Instant,
    /// Only a request that was sent at this time or later shows the effect of the current limit.
    adjusted_at: Instant,
    /// When a round trip last found a queue on the servers.
    queued_at: Instant,
    /// When the servers were last slow or unavailable, or a call was waiting.
    needed_at: Instant,
    /// The [queueing](Sample::queueing) of the last round trip.
    last_queueing: f64,
    /// Whether this process has stalled since the last adjustment.
    has_stalled: bool,
    /// How often the servers have become slow since they were last healthy.
    episodes: u32,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            limit: MAX_LIMIT,
            in_use: [0; 2],
            peak: 0,
            last_start: now,
            adjusted_at: now,
            queued_at: now,
            needed_at: now,
            last_queueing: 0.0,
            has_stalled: false,
            episodes: 0,
        }
    }

    pub(super) fn start(&mut self, priority: Priority, now: Instant) {
        let in_use = &mut self.in_use[priority as usize];
        *in_use += 1;
        self.peak = self.peak.max(*in_use);
        self.last_start = now;
    }

    pub(super) fn finish(&mut self, priority: Priority) {
        self.in_use[priority as usize] -= 1;
    }

    pub(super) fn in_use(&self, priority: Priority) -> u32 {
        self.in_use[priority as usize]
    }

    pub(super) fn is_reduced(&self) -> bool {
        self.limit < MAX_LIMIT
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.episodes >= EPISODES_FOR_OVERLOAD && self.last_queueing >= IDLE_QUEUEING
    }

    /// Whether an attempt may start now.
    pub(super) fn has_room(&self, priority: Priority, load: &Load) -> bool {
        let needed = f64::from(self.in_use(priority) + 1);
        if load.is_outage() {
            // The attempt fails without reaching a majority, and an outage must be reported promptly.
            return needed <= MAX_LIMIT;
        }
        if load.is_behind() {
            return false;
        }
        if needed <= self.limit {
            return true;
        }
        // This also keeps futures that are no longer polled from holding all slots of a small window.
        let waited = load.now.saturating_duration_since(self.last_start);
        needed <= MAX_LIMIT && waited.mul_f64(self.limit.min(1.0)) >= load.target()
    }

    /// Records that this process has stalled, which may be the reason why the current round trip is slow.
    pub(super) fn record_stall(&mut self) {
        self.has_stalled = true;
    }

    /// Updates the limit from the servers' state.
    pub(super) fn update(&mut self, load: &Load, has_waiters: bool) {
        if has_waiters || load.is_outage() {
            self.needed_at = load.now;
        }
        if self.episodes > 0 && is_forgotten(self.queued_at, load) {
            self.episodes = 0;
        }
        if self.is_reduced() && is_forgotten(self.needed_at, load) {
            self.limit = MAX_LIMIT;
            self.adjusted_at = load.now;
        }
        if let Some(sample) = load.sample_since(self.adjusted_at) {
            self.adjust(sample, has_waiters, load.now);
        }
        if !load.is_outage() && load.is_behind() {
            // Give up the unused part of the limit, or all waiting attempts would start when the servers catch up.
            self.limit = self.limit.min(self.peak.max(1).into());
            self.needed_at = load.now;
        }
    }

    fn adjust(&mut self, sample: Sample, has_waiters: bool, now: Instant) {
        let is_slow = sample.queueing > 1.0;
        if is_slow {
            self.cut(sample, now);
            let is_new_episode = self.last_queueing <= 1.0;
            if is_new_episode && has_waiters && !self.has_stalled {
                self.episodes = self.episodes.saturating_add(1);
            }
        } else if f64::from(self.peak + 1) > self.limit {
            self.raise(sample);
        }
        if sample.queueing >= IDLE_QUEUEING {
            self.queued_at = now;
        }
        self.last_queueing = sample.queueing;
        self.has_stalled = false;
        self.adjusted_at = now;
        self.peak = self.in_use[0].max(self.in_use[1]);
    }

    fn cut(&mut self, sample: Sample, now: Instant) {
        let share = sample.queueing.recip().min(MILDEST_CUT);
        self.limit = if self.limit > 1.0 {
            // Cutting the part of the limit that was not in use would have no effect.
            (self.limit.min(self.peak.into()) * share).max(1.0)
        } else if sample.has_timed_out && !self.is_overloaded() {
            // Spacing out attempts that only time out would delay the errors, and the first call after a recovery.
            self.limit
        } else {
            (self.limit * share.max(DEEPEST_CUT_BELOW_ONE)).max(MIN_LIMIT)
        };
        self.needed_at = now;
    }

    fn raise(&mut self, sample: Sample) {
        // Overloaded servers are idle only for a moment, after the whole fleet has cut its limits.
        let is_idle = sample.queueing < IDLE_QUEUEING && self.episodes < EPISODES_FOR_OVERLOAD;
        let step = if is_idle {
            self.limit
        } else {
            GROWTH * self.limit.sqrt()
        };
        self.limit = (self.limit + step).min(MAX_LIMIT);
        if !self.is_reduced() {
            self.episodes = 0;
        }
    }
}

fn is_forgotten(event: Instant, load: &Load) -> bool {
    load.now.saturating_duration_since(event) > load.node_timeout.saturating_mul(MEMORY_TIMEOUTS)
}
