//! Makes `repeat` wait after a job's [crashes](crate::schedule::Crashes).

use std::time::Instant;

use crate::error::LastRun;
use crate::lease::{LeaseInner, job_run};
use crate::manager::ManagerInner;
use crate::node::Run;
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

/// Reads the job's latest runs that did not finish. The caller holds its lock, so a run without an end is not running.
pub(super) async fn read(lease: &LeaseInner) -> Vec<Run> {
    if !lease.held.was_granted() {
        return Vec::new();
    }
    let runs = lease.held.quorum.runs_of_majority(lease.key()).await;
    let success = job_run::last_run(lease).as_ref().map(LastRun::from);
    let now = lease.context().wall_clock.now();
    Crashes::in_a_row(&runs.unwrap_or_default(), success.as_ref(), now).to_vec()
}

/// Returns the delay if the job must not run yet after these `unfinished` runs. `known` is the last delay of this `repeat`.
pub(super) fn delay(
    manager: &ManagerInner,
    lease: &LeaseInner,
    unfinished: &[Run],
    known: Option<CrashDelay>,
) -> Option<CrashDelay> {
    let context = &manager.context;
    let request = manager.reruns.of(lease.key());
    let request = request.filter(|_| lease.plan.timetable().is_some());
    let requested_at = request.map(|it| it.requested_at);
    let crashes = Crashes::find(unfinished, None, requested_at, context.wall_clock.now())?;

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
        success: job_run::last_run(lease).as_ref().map(LastRun::from),
    })
}

#[cfg(test)]
#[cfg(feature = "cron")]
mod tests;
