//! Builds the update that adds a run to a job's [recent runs](crate::node::Run).

use std::time::{Duration, SystemTime};

use super::announce::identify;
use crate::lease::LeaseInner;
use crate::lease::job_run::{last_run, owner};
use crate::node::{Header, Run, RunOutcome, RunsUpdate};

/// Returns the update for a run that starts now, or `None` if the nodes have not granted its lock.
pub(super) fn start_of(
    lease: &LeaseInner,
    due: Option<SystemTime>,
    is_under_repeat: bool,
) -> Option<RunsUpdate> {
    let schedule = lease.plan.schedule()?;
    let now = lease.context().wall_clock.now();
    let success = last_run(lease).map(|last| last.record.owner.clone());
    let header = if is_under_repeat {
        identify(&lease.plan, now)
            .map(|(schedule, overdue)| Header::Scheduled { schedule, overdue })
    } else {
        // There can be millions of such jobs, and ten successes each would fill the nodes.
        let has_many_keys = lease.is_inner_job() || lease.plan.has_placeholder();
        has_many_keys.then(|| Header::after(success.as_ref()))
    };

    let run = Run {
        owner: owner(lease)?,
        tick: schedule.period().is_none().then(|| schedule.job().tick),
        due,
        started: now,
        age: Duration::ZERO,
        duration: None,
        outcome: RunOutcome::Running,
    };
    Some(RunsUpdate {
        run: Some(run),
        header,
        success,
        ttl: schedule.job().retention,
        ..RunsUpdate::default()
    })
}
