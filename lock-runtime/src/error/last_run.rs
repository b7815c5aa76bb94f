//! The last successful run of a job.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::token::LockOwner;
use crate::util::fmt::{HumanDuration, Utc};

/// The last successful run of a job with `cron`, `every` or `tick`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// How long ago the run succeeded.
    pub age: Duration,
    /// The lock's owner during the run.
    pub owner: LockOwner,
    /// The run's tick. With `every`, this is the tick left by an earlier schedule, or 0.
    pub tick: u64,
    /// With `every`, the time until the job can run again, or zero if it can run now. `None` with `cron` or `tick`.
    pub due_in: Option<Duration>,
    /// With `cron`, the due time that follows this run's. `None` if the record was written by a version that did not
    /// store it.
    pub next_due: Option<SystemTime>,
}

impl LastRun {
    /// Returns the tick as a timestamp if it looks like one: Unix time in milliseconds, in the years 2000 to 2099.
    #[must_use]
    pub fn due(&self) -> Option<SystemTime> {
        let is_time =
            self.due_in.is_none() && (946_684_800_000..4_102_444_800_000).contains(&self.tick);
        is_time.then(|| UNIX_EPOCH + Duration::from_millis(self.tick))
    }
}

impl fmt::Display for LastRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "succeeded {} ago", HumanDuration(self.age))?;
        match self.due_in {
            Some(Duration::ZERO) => f.write_str(", may run again now"),
            Some(due_in) => write!(f, ", may run again in {}", HumanDuration(due_in)),
            None if let Some(due) = self.due() => write!(f, " for {}", Utc(due)),
            None => write!(f, " for tick {}", self.tick),
        }
    }
}
