//! What keeps `repeat` from running a job that is due: the delay after a failed run, and the delay after crashes.
//! `Call::acquire_unless_delayed` in `jobs/call.rs` decides whether one applies.

use std::time::{Duration, Instant};

use crate::jobs::crashes::CrashDelay;
use crate::schedule::Schedule;

/// The last delays of one job, which may be over.
#[derive(Clone, Default)]
pub(crate) struct Hold {
    pub(crate) retry: Option<RetryDelay>,
    pub(crate) crashes: Option<CrashDelay>,
}

/// Keeps a failed job from being retried too early when the closure is called for another job. `until` applies only
/// while the job's schedule equals `schedule`.
#[derive(Clone, Copy)]
pub(crate) struct RetryDelay {
    pub(crate) schedule: Schedule,
    pub(crate) until: Instant,
    /// Before this instant, the job does not run even for a later due time, so that another replica can take over.
    pub(crate) takeover: Instant,
    /// Whether the next call skips the job even if the delay is over, so that the call reaches the later jobs.
    pub(crate) forces_skip: bool,
    /// The end of the catch-up window or period in which the job has failed. Until then, a run is a retry.
    pub(crate) retries_until: Option<Instant>,
}

impl RetryDelay {
    /// Returns the rest of the delay, or `None` if the job may run with `schedule`.
    pub(crate) fn left(&self, schedule: Option<Schedule>, now: Instant) -> Option<Duration> {
        let until = if schedule == Some(self.schedule) {
            self.until.max(self.takeover)
        } else {
            self.takeover
        };
        (self.forces_skip || now < until).then(|| until.saturating_duration_since(now))
    }

    pub(crate) fn is_retry(&self, schedule: Option<Schedule>, now: Instant) -> bool {
        schedule == Some(self.schedule) && self.retries_until.is_some_and(|end| now < end)
    }
}
