//! Chooses the TTL for a call that does not set one, and with `once_per`, its `max_hold`.

use std::time::Duration;

use super::{LockOptions, NO_TTL};

const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// Shorter than the default `wait` of `once_per`, so that a retry outlasts the lock of a crashed process.
const ONCE_PER_TTL: Duration = Duration::from_secs(4);
const ONCE_PER_MAX_HOLD: Duration = Duration::from_secs(30);

/// The lower bound for a TTL derived from a job's schedule: half of the shortest valid period. It ensures that an
/// invalid schedule is reported as such, rather than as an invalid TTL.
const MIN_JOB_TTL: Duration = Duration::from_millis(50);
const MIN_TTL: Duration = Duration::from_millis(3);

impl LockOptions {
    /// Applies the default TTL if none is set. There is no default with `extend = false` or `hold_at_least`, where the
    /// TTL decides when the lock ends.
    ///
    /// `start_window_length` returns the length of the window in which a job's run may start. The TTL is limited to
    /// half of it, which leaves the other half for another replica after a crash.
    pub(crate) fn choose_ttl(
        &mut self,
        max_ttl: Duration,
        start_window_length: impl FnOnce(&Self) -> Option<Duration>,
    ) {
        if self.ttl == NO_TTL && self.extend && self.hold_at_least().is_zero() {
            let for_job = start_window_length(self).map(|time| MIN_JOB_TTL.max(time / 2));
            let limits = [for_job, self.max_hold(), Some(max_ttl)].into_iter();
            let longest = if self.is_once_per() {
                ONCE_PER_TTL
            } else {
                DEFAULT_TTL
            };
            self.ttl = limits.flatten().fold(longest, Duration::min).max(MIN_TTL);
        }
        if self.is_once_per() && self.max_hold.is_none() {
            self.max_hold = Some(Box::new(ONCE_PER_MAX_HOLD.max(self.ttl)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::RememberOptions;

    #[test]
    fn the_defaults_of_once_per_fit_each_other_and_the_manager() {
        let time = |seconds: Option<u64>| seconds.map(Duration::from_secs);
        for (ttl, max_hold, max_ttl, expected) in [
            (None, None, 60, (4, 30)),
            (None, Some(2), 60, (2, 2)),
            (None, None, 3, (3, 30)),
            (Some(45), None, 60, (45, 45)),
            (Some(8), Some(600), 60, (8, 600)),
        ] {
            let mut options = LockOptions {
                ttl: time(ttl).unwrap_or(NO_TTL),
                max_hold: time(max_hold).map(Box::new),
                extend: true,
                remember: Some(Box::new(RememberOptions {
                    is_once_per: true,
                    ..RememberOptions::default()
                })),
                ..LockOptions::default()
            };
            options.choose_ttl(Duration::from_secs(max_ttl), |_| None);
            let max_hold = options.max_hold().unwrap_or_default();
            assert_eq!((options.ttl.as_secs(), max_hold.as_secs()), expected);
        }
    }
}
