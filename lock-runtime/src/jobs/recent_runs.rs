//! Builds the updates of a job's [recent runs](crate::node::Run): that `repeat` has scheduled it, and that a run has started.

use std::time::{Duration, SystemTime};

use crate::lease::LeaseInner;
use crate::lease::job_run::{last_run, owner};
use crate::manager::ManagerInner;
use crate::node::{Header, Run, RunOutcome, RunsUpdate};
use crate::options::Plan;
use crate::schedule::overdue;
use crate::util::hash::stable_hash;
use crate::util::mutex::Locked;

/// How many jobs a manager announces. The nodes learn of any further one at its first run.
const MAX_ANNOUNCED_JOBS: usize = 100_000;

/// Makes a job under `repeat` known to the nodes, once for each manager and schedule.
pub(super) fn announce(manager: &ManagerInner, plan: &Plan) {
    let header = scheduled(plan, manager.context.wall_clock.now());
    let (Some(Header::Scheduled { schedule: id, .. }), Some(schedule)) = (&header, plan.schedule())
    else {
        return;
    };
    let is_new = {
        let mut announced = manager.announced_jobs.locked();
        announced.len() < MAX_ANNOUNCED_JOBS && announced.insert(*id)
    };
    if is_new {
        let update = RunsUpdate {
            header,
            ttl: schedule.job().retention,
            ..RunsUpdate::default()
        };
        manager.quorum.update_runs(&plan.lock.key, &update, ());
    }
}

fn scheduled(plan: &Plan, now: SystemTime) -> Option<Header> {
    let schedule = plan.schedule()?;
    let text = match plan.timetable() {
        Some(timetable) => timetable.calendar.to_string(),
        None => schedule.period()?.as_millis().to_string(),
    };
    Some(Header::Scheduled {
        schedule: stable_hash(plan.lock.key.as_str(), &text),
        overdue: overdue::first_listed(schedule, now)?,
    })
}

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
        scheduled(&lease.plan, now)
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
    })
}
