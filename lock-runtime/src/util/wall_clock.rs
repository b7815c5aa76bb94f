//! The time of day, for due times. Leases never depend on it.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

use super::time;

/// A timer does not follow a wall clock that is set. So a long sleep reads the clock again after this time.
const STEP_SECONDS: u64 = 10;

#[derive(Clone)]
pub(crate) enum WallClock {
    System,
    Given(Arc<dyn Fn() -> SystemTime + Send + Sync>),
    /// It follows tokio's clock, which a test can pause. `start` and `at` are the same moment.
    Tokio {
        start: SystemTime,
        at: Instant,
        /// A test has chosen `start`.
        is_set: bool,
    },
}

impl WallClock {
    /// The time of a test.
    pub(crate) fn starting_at(start: SystemTime) -> Self {
        let (at, is_set) = (time::now(), true);
        Self::Tokio { start, at, is_set }
    }

    pub(crate) fn starting_now() -> Self {
        let (start, at, is_set) = (SystemTime::now(), time::now(), false);
        Self::Tokio { start, at, is_set }
    }

    /// By how much it may be ahead on purpose, because a test has set it or has skipped time.
    pub(crate) fn advanced_by_test(&self) -> Duration {
        match self {
            Self::Tokio { is_set: true, .. } => Duration::MAX,
            Self::Tokio { .. } => time::now()
                .into_std()
                .saturating_duration_since(std::time::Instant::now()),
            Self::System | Self::Given(_) => Duration::ZERO,
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        match self {
            Self::System => SystemTime::now(),
            Self::Given(now) => now(),
            Self::Tokio { start, at, .. } => {
                after(*start, time::now().saturating_duration_since(*at))
            }
        }
    }

    /// Zero if the time has passed.
    pub(crate) fn until(&self, time: SystemTime) -> Duration {
        span(self.now(), time)
    }

    /// Also returns if the clock is set back, because an earlier time may then be due first.
    pub(crate) async fn sleep_until(&self, time: SystemTime) {
        let (mut before, mut left) = (Duration::MAX, self.until(time));
        while !left.is_zero() && left <= before {
            // The sleeps of many jobs end at the same moments, so the process wakes once for all of them.
            let later = match self {
                Self::Tokio { .. } => 0,
                Self::System | Self::Given(_) => {
                    left.as_secs().saturating_sub(1) / STEP_SECONDS * STEP_SECONDS
                }
            };
            sleep(left.saturating_sub(Duration::from_secs(later))).await;
            (before, left) = (left, self.until(time));
        }
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").finish_non_exhaustive()
    }
}

/// Zero if `to` is earlier.
pub(crate) fn span(from: SystemTime, to: SystemTime) -> Duration {
    to.duration_since(from).unwrap_or_default()
}

/// A sum that does not panic at the end of time.
pub(crate) fn after(time: SystemTime, span: Duration) -> SystemTime {
    time.checked_add(span).unwrap_or(time)
}
