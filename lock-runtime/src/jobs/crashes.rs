//! Makes `repeat` wait after a job's [crashes](crate::schedule::Crashes).

use std::time::Instant;

use crate::error::LastRun;
use crate::lease::{LeaseInner, job_run};
use crate::manager::ManagerInner;
use crate::schedule::Crashes;
use crate::telemetry::log_or_print;
use crate::token::LockOwner;
use crate::util::fmt::HumanDuration;

/// A delay that one `repeat` has found.
#[derive(Clone)]
pub(crate) struct CrashDelay {
    /// The owner of the latest run that did not finish.
    after: LockOwner,
    pub(super) until: Instant,
    /// The job's last success, from which the due times that it misses meanwhile are counted.
    pub(super) success: Option<LastRun>,
}

/// Returns the delay if the job must not run yet. The caller holds its lock, so a run without an end is not running.
///
/// `known` is the last delay of this `repeat`.
pub(super) async fn delay(
    manager: &ManagerInner,
    lease: &LeaseInner,
    known: Option<CrashDelay>,
) -> Option<CrashDelay> {
    if !lease.held.was_granted() {
        return None;
    }
    let context = &manager.context;
    let runs = manager.quorum.runs_of_majority(lease.key()).await?;
    let success = job_run::last_run(lease).as_ref().map(LastRun::from);
    let request = manager.reruns.of(lease.key());
    let request = request.filter(|_| lease.plan.timetable().is_some());
    let crashes = Crashes::find(
        &runs,
        success.as_ref(),
        request.map(|it| it.requested_at),
        context.wall_clock.now(),
    )?;

    let now = context.now();
    // Reuse a known delay. Recomputing it would extend it if the crashed process's clock was ahead.
    if let Some(known) = known.filter(|it| it.after == crashes.latest.owner) {
        return (now < known.until).then_some(known);
    }
    let (name, runs) = (lease.name(), crashes.count);
    let delay = tracing::field::display(HumanDuration(crashes.left));
    log_or_print!(
        error,
        name,
        runs,
        delay,
        "job is delayed, because its last runs did not finish, as when it crashes its process"
    );
    Some(CrashDelay {
        after: crashes.latest.owner.clone(),
        until: now.checked_add(crashes.left)?,
        success,
    })
}

#[cfg(test)]
#[cfg(feature = "cron")]
mod tests;
