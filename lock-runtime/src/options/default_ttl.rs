//! Chooses the TTL for a call that does not set one, and with `once_per`, its `max_hold`.

use std::time::Duration;

use super::{Job, LockOptions, Work};
use crate::context::Context;
use crate::schedule::Schedule;
use crate::util::wall_clock::{WallClock, span};

const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// Shorter than the default `wait` of `once_per`, so that a retry outlasts the lock of a crashed process.
const ONCE_PER_TTL: Duration = Duration::from_secs(4);
const ONCE_PER_MAX_HOLD: Duration = Duration::from_secs(30);

/// The lower bound for a TTL derived from a job's schedule: half of the shortest valid period. It ensures that an
/// invalid schedule is reported as such, rather than as an invalid TTL.
const MIN_JOB_TTL: Duration = Duration::from_millis(50);
const MIN_TTL: Duration = Duration::from_millis(3);

impl LockOptions {
    /// Returns the TTL or its default. There is no default with `extend = false` or `hold_at_least`, where the TTL decides
    /// when the lock ends.
    ///
    /// A job's default is at most half of the window in which its run may start, which leaves the other half for another
    /// replica after a crash.
    pub(super) fn choose_ttl(&self, work: &Work, context: &Context) -> Option<Duration> {
        if self.ttl.is_some() || !self.extend || !self.hold_at_least().is_zero() {
            return self.ttl;
        }
        let (longest, window) = match work {
            Work::Stored(stored) if stored.is_once_per => (ONCE_PER_TTL, None),
            Work::Job(job) => (DEFAULT_TTL, start_window_length(job, &context.wall_clock)),
            _ => (DEFAULT_TTL, None),
        };
        let for_job = window.map(|time| MIN_JOB_TTL.max(time / 2));
        let limits = [
            for_job,
            self.max_hold.as_deref().copied(),
            Some(context.max_ttl),
        ];
        let limits = limits.into_iter().flatten();
        Some(limits.fold(longest, Duration::min).max(MIN_TTL))
    }

    pub(super) fn choose_max_hold(&self, ttl: Duration) -> Option<Duration> {
        let default = self.is_once_per().then(|| ONCE_PER_MAX_HOLD.max(ttl));
        self.max_hold.as_deref().copied().or(default)
    }
}

/// Returns the length of the interval in which the job's next run may start: its period or its catch-up window. Returns
/// `None` if there is no such limit.
fn start_window_length(job: &Job, clock: &WallClock) -> Option<Duration> {
    job.schedule.and_then(Schedule::period).or_else(|| {
        let window = job.timetable.as_ref()?.upcoming(clock.now())?;
        Some(span(window.due, window.closes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::RememberOptions;
    use crate::runtime::Runtime;

    #[test]
    fn the_defaults_of_once_per_fit_each_other_and_the_manager() {
        let time = |seconds: Option<u64>| seconds.map(Duration::from_secs);
        for (ttl, max_hold, max_ttl, expected) in [
            (None, None, 60, (4, 30)),
            (None, Some(2), 60, (2, 2)),
            (None, None, 3, (3, 30)),
            (Some(45), None, 60, (45, 45)),
            (Some(90), None, 60, (60, 90)),
            (Some(8), Some(600), 60, (8, 600)),
        ] {
            let options = LockOptions {
                ttl: time(ttl),
                max_hold: time(max_hold).map(Box::new),
                remember: Some(Box::new(RememberOptions {
                    ttl: Duration::from_hours(1),
                    is_once_per: true,
                    ..RememberOptions::default()
                })),
                ..LockOptions::new(["k".into()].into())
            };
            let context = Context::new("", Duration::from_secs(max_ttl), Runtime::of_caller());
            let plan = options.validate(&context);
            let lock = plan.expect("valid options").lock;
            let max_hold = lock.max_hold.unwrap_or_default();
            assert_eq!((lock.ttl.as_secs(), max_hold.as_secs()), expected);
        }
    }
}
