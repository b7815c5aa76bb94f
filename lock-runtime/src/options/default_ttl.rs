//! The TTL of a call that has set none.

use std::time::Duration;

use super::{LockOptions, NO_TTL};

const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// Half of the shortest period. If another setting is invalid, the error then names that one.
const MIN_JOB_TTL: Duration = Duration::from_millis(50);
const MIN_TTL: Duration = Duration::from_millis(3);

impl LockOptions {
    /// Sets the default, unless the TTL decides when the lock ends. `time_to_begin` returns for how long a run of the job may begin.
    /// After a crash, half of that time is left for another replica.
    pub(crate) fn choose_ttl(
        &mut self,
        max_ttl: Duration,
        time_to_begin: impl FnOnce(&Self) -> Option<Duration>,
    ) {
        if self.ttl == NO_TTL && self.extend && self.hold_at_least.is_zero() {
            let for_job = time_to_begin(self).map(|time| MIN_JOB_TTL.max(time / 2));
            let limits = [for_job, self.max_hold(), Some(max_ttl)].into_iter();
            let ttl = limits.flatten().fold(DEFAULT_TTL, Duration::min);
            self.ttl = ttl.max(MIN_TTL);
        }
    }
}
