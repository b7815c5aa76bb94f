//! Writes the start and the end of each run to the job's [recent runs](crate::node::Run).

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::log::{is_inner_job, was_stopped_for_shutdown};
use crate::lease::LeaseInner;
use crate::lease::ending::BodyEnd;
use crate::lease::job_run::{loss, owner, run_time};
use crate::node::{Run, RunOutcome};
use crate::telemetry::Loss;

/// Under `repeat`, waits up to `node_timeout` for a majority to store the start. Otherwise, a body that aborts at once
/// would not count as a [crash](super::crashes).
pub(super) async fn started(lease: &LeaseInner) {
    let schedule = lease.plan.schedule().filter(|_| !is_inner_job(lease));
    let (Some(schedule), Some(owner)) = (schedule, owner(lease)) else {
        return;
    };
    let run = Box::new(Run {
        owner,
        tick: schedule.period().is_none().then(|| schedule.job().tick),
        due: lease.run.due(),
        started: lease.context().wall_clock.now(),
        age: Duration::ZERO,
        duration: None,
        outcome: RunOutcome::Running,
    });
    // A shutdown waits for the end to be written, because the process exits afterwards.
    lease.context().lifecycle.unreported_runs.enter();
    let (until_written, written) = oneshot::channel::<()>();
    write(lease, lease.run.stored.get_or_init(|| run), until_written);

    if lease.run.awaits_repeat() && lease.held.was_granted() {
        let wait = pin!(async { timeout(lease.held.quorum.node_timeout, written).await });
        lease.context().runtime.run(wait).await;
    }
}

/// Call this once, after the release.
pub(crate) fn ended(lease: &LeaseInner) {
    let Some(run) = lease.run.stored.get() else {
        return;
    };
    let ended = Run {
        duration: Some(run_time(lease)),
        outcome: outcome(lease),
        ..Run::clone(run)
    };
    let context = Arc::clone(lease.context());
    let awaited = DropGuard::new(context, |it| it.lifecycle.unreported_runs.leave());
    write(lease, &ended, awaited);
}

fn outcome(lease: &LeaseInner) -> RunOutcome {
    match (lease.ending.body(), loss(lease)) {
        _ if lease.completed_run().is_some() => RunOutcome::Succeeded,
        (Some(BodyEnd::Panicked), _) => RunOutcome::Panicked,
        (_, Some(Loss::MaxHold)) => RunOutcome::ExceededMaxHold,
        (_, Some(Loss::Paused | Loss::ShutDown)) => RunOutcome::Stopped,
        (_, Some(Loss::Expired | Loss::Taken | Loss::RenewerGone)) => RunOutcome::LostLock,
        _ if let Some(given) = lease.run.given_outcome.get() => *given,
        (Some(BodyEnd::Returned), None) if !was_stopped_for_shutdown(lease) => RunOutcome::Failed,
        _ => RunOutcome::Stopped,
    }
}

fn write(lease: &LeaseInner, run: &Run, until_written: impl Send + 'static) {
    if let Some(schedule) = lease.plan.schedule() {
        let (quorum, ttl) = (&lease.held.quorum, schedule.job().retention);
        quorum.add_run(lease.key(), run, ttl, until_written);
    }
}
