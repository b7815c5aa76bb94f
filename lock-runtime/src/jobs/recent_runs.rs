//! Writes a job's [recent runs](crate::node::Run): that `repeat` has scheduled it, and the start and the end of each run.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::log::is_inner_job;
use super::run_end::RunEnd;
use crate::admin::first_overdue;
use crate::lease::LeaseInner;
use crate::lease::job_run::{last_run, owner, run_time};
use crate::manager::ManagerInner;
use crate::node::{Header, Run, RunOutcome, RunsUpdate};
use crate::options::Plan;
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
        overdue: first_overdue(schedule, now)?,
    })
}

/// Under `repeat`, waits up to `node_timeout` for a majority to store the start. Otherwise, a body that aborts at once
/// would not count as a [crash](super::crashes).
pub(super) async fn started(lease: &LeaseInner) {
    let Some(update) = start_of(lease) else {
        return;
    };
    // A shutdown waits for the end to be written, because the process exits afterwards.
    lease.context().lifecycle.unreported_runs.enter();
    let update = lease.run.stored.get_or_init(|| Box::new(update));
    if leaves_out_successes(update) {
        return;
    }

    let quorum = &lease.held.quorum;
    let (until_written, written) = oneshot::channel::<()>();
    quorum.update_runs(lease.key(), update, until_written);
    if lease.run.awaits_repeat() && lease.held.was_granted() {
        let wait = pin!(async { timeout(quorum.node_timeout, written).await });
        lease.context().runtime.run(wait).await;
    }
}

fn start_of(lease: &LeaseInner) -> Option<RunsUpdate> {
    let schedule = lease.plan.schedule()?;
    let now = lease.context().wall_clock.now();
    let success = last_run(lease).map(|last| last.record.owner.clone());
    let header = if lease.run.awaits_repeat() {
        scheduled(&lease.plan, now)
    } else {
        // There can be millions of such jobs, and ten successes each would fill the nodes.
        let has_many_keys = is_inner_job(lease) || lease.plan.has_placeholder();
        has_many_keys.then(|| Header::after(success.as_ref()))
    };

    let run = Run {
        owner: owner(lease)?,
        tick: schedule.period().is_none().then(|| schedule.job().tick),
        due: lease.run.due(),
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

fn leaves_out_successes(update: &RunsUpdate) -> bool {
    matches!(update.header, Some(Header::After(_)))
}

/// Call this once, after the release.
pub(crate) fn ended(lease: &LeaseInner) {
    let Some(start) = lease.run.stored.get() else {
        return;
    };
    let context = Arc::clone(lease.context());
    let awaited = DropGuard::new(context, |it| it.lifecycle.unreported_runs.leave());
    let outcome = RunEnd::of(lease).outcome;
    if outcome == RunOutcome::Succeeded && leaves_out_successes(start) {
        return;
    }

    let mut update = RunsUpdate::clone(start);
    if let Some(run) = &mut update.run {
        (run.duration, run.outcome) = (Some(run_time(lease)), outcome);
    }
    lease.held.quorum.update_runs(lease.key(), &update, awaited);
}
