//! How quickly a server responds. This is only a hint for choosing which requests to send, and never affects a vote.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::util::mutex::Locked;

/// A difference in latency below this is treated as noise.
pub(crate) const LATENCY_NOISE: Duration = Duration::from_millis(20);

/// The latency is the minimum of this many successive round trips, so a single stall does not raise it.
pub(super) const SAMPLES: usize = 3;

/// What this process last observed of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// The server responds with this latency.
    Responsive(Duration),
    /// The latest request timed out, although the server may have executed it.
    TimingOut,
    /// The server is disconnected, or its vote does not count.
    Unavailable,
}

impl Health {
    pub(crate) fn latency(self) -> Option<Duration> {
        match self {
            Self::Responsive(latency) => Some(latency),
            Self::TimingOut | Self::Unavailable => None,
        }
    }
}

/// The latest round trips on one connection.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The latest round-trip times, newest first.
    durations: [Duration; SAMPLES],
    sampled_at: Option<Instant>,
    has_timed_out: bool,
}

impl RoundTrips {
    /// Records the response to a request that was sent at `sent`.
    pub(super) fn record_response(&self, sent: Instant) {
        let mut samples = self.0.locked();
        samples.has_timed_out = false;
        // Overlapping requests count as one sample, because one stall delays them all.
        if samples.sampled_at.is_none_or(|at| at <= sent) {
            let now = Instant::now();
            samples.durations.copy_within(..SAMPLES - 1, 1);
            samples.durations[0] = now.saturating_duration_since(sent);
            samples.sampled_at = Some(now);
        }
    }

    pub(super) fn record_timeout(&self) {
        self.0.locked().has_timed_out = true;
    }

    pub(super) fn health(&self) -> Health {
        let samples = self.0.locked();
        if samples.has_timed_out {
            return Health::TimingOut;
        }
        Health::Responsive(samples.durations.into_iter().min().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_rises_after_three_round_trips_and_falls_after_one() {
        let round_trips = RoundTrips::default();
        for (millis, expected) in [(90, 0), (80, 0), (100, 80), (1, 1), (100, 1)] {
            let sent = Instant::now();
            tokio::time::advance(Duration::from_millis(millis)).await;
            round_trips.record_timeout();
            assert_eq!(round_trips.health(), Health::TimingOut);
            for _ in 0..10 {
                round_trips.record_response(sent);
            }
            let expected = Health::Responsive(Duration::from_millis(expected));
            assert_eq!(round_trips.health(), expected);
        }
    }
}
