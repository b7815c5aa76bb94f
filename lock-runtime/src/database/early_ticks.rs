//! Rejects ticks from a clock that runs ahead. Without Redis to reject such a tick, one commit would make the job skip
//! every run until that time.
//!
//! SQLite shares the service's clock, so it cannot detect this.

use std::time::{Duration, UNIX_EPOCH};

use super::receipt::Done;
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::options::check_unit;
use crate::schedule::Schedule;
use crate::util::fmt::{HumanDuration, Utc};
use crate::util::wall_clock::{after, span};

/// How far a timestamp tick may be ahead of the database's clock.
const MAX_AHEAD: Duration = Duration::from_hours(1);

/// Returns `done` unchanged, or `InvalidTick` if the call's tick or the stored one is too far in the future, or if
/// their units appear to differ. `now` is the database's Unix time in milliseconds.
pub(super) fn check_ticks(
    lease: &LeaseInner,
    now: u64,
    done: Result<Option<Done>, LockError>,
) -> Result<Option<Done>, LockError> {
    let Some(due) = lease.plan.schedule().and_then(Schedule::due) else {
        if let Ok(Some(Done::Run(run))) = &done {
            check_unit(&lease.plan, run)?;
        }
        return done;
    };
    let time = |millis| after(UNIX_EPOCH, Duration::from_millis(millis));
    let max_ahead = MAX_AHEAD.saturating_add(lease.context().wall_clock.advanced_by_test());
    let too_far = |tick| Some(span(time(now), tick)).filter(|ahead| *ahead > max_ahead);
    let reason = if let Some(ahead) = too_far(due) {
        format!(
            "{} is {} ahead of the database; correct the clock of this machine, or that of the database",
            Utc(due),
            HumanDuration(ahead)
        )
    } else if let Ok(Some(Done::Run(run))) = &done
        && let Some(ahead) = too_far(time(run.tick))
    {
        format!(
            "its receipt is {} ahead of the database, so a clock was wrong; clear it with `lockctl rerun KEY --force --yes` and `--database`, where KEY is the job's `key` argument and not its name",
            HumanDuration(ahead)
        )
    } else {
        return done;
    };
    Err(LockError::InvalidTick {
        key: lease.key().clone(),
        reason: reason.into(),
    })
}
