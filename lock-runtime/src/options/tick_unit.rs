//! Detects a `tick` that has changed its unit.

use super::Plan;
use crate::error::{LastRun, LockError};
use crate::util::fmt::Utc;

/// Rejects a tick that is less than a hundredth of the last run's tick, if that one looks like a timestamp. The job
/// would otherwise be skipped for as long as that run is stored.
pub(crate) fn check_unit(plan: &Plan, last: &LastRun) -> Result<(), LockError> {
    let tick = plan.schedule().map_or(0, |it| it.job().tick);
    let stored = last.tick;
    if let Some(due) = last.due().map(Utc)
        && tick.saturating_mul(100) < stored
    {
        let reason = format!(
            "it is {tick}, but the job has succeeded for {stored} ({due}); pass a time again, use a new key, or clear the last run"
        );
        return Err(LockError::InvalidTick {
            key: plan.lock.key.clone(),
            reason: reason.into(),
        });
    }
    Ok(())
}
