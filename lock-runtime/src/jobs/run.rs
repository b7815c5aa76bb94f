//! Owns a job's run, from the start of its body to its end.

use std::pin::pin;
use std::sync::{Arc, Weak};

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::log::{RunLog, Start};
use super::recent_runs;
use super::run_end::RunEnd;
use crate::context::InProgress;
use crate::lease::inner_jobs::InnerJobs;
use crate::lease::job_run::run_time;
use crate::lease::{Lease, LeaseInner};
use crate::node::{RunOutcome, RunsUpdate};
use crate::util::mutex::Locked;

struct ActiveRun {
    /// Under `repeat`, this is shared with it, because only `repeat` has the error of a failed run.
    log: Arc<RunLog>,
    /// The run as it appears in the job's recent runs. `None` if the nodes have not granted its lock.
    stored: Option<RunsUpdate>,
    /// Makes a shutdown wait until the end is stored, because the process exits afterwards.
    until_stored: InProgress,
}

/// Returns the log for a run under `repeat`, whose call has just got its lock. [`start`] continues it.
pub(super) fn prepare(lease: &Lease, start: Start) -> Arc<RunLog> {
    let log = RunLog::new(lease.shared(), start);
    *lease.inner().run.active.locked() = Some(Box::new(Arc::downgrade(&log)));
    log
}

fn take<T: 'static>(lease: &LeaseInner) -> Option<Box<T>> {
    lease.run.active.locked().take()?.downcast().ok()
}

/// Logs and stores the start of a run, just before the job's body executes.
///
/// Under `repeat`, it waits up to `node_timeout` for a majority to store the start. Otherwise, a body that aborts at once would
/// not count as a [crash](super::crashes).
pub(crate) async fn start(lease: &Lease) {
    InnerJobs::count(true);
    let of_repeat = take::<Weak<RunLog>>(lease.inner()).and_then(|log| log.upgrade());
    let is_under_repeat = of_repeat.is_some();
    let log = of_repeat.unwrap_or_else(|| RunLog::new(lease.shared(), Start::default()));
    let (lease, quorum) = (lease.inner(), &lease.inner().held.quorum);
    lease.run.began.get_or_init(|| quorum.context.now());
    log.started();

    let stored = recent_runs::start_of(lease, log.due, is_under_repeat);
    // After crashes, an inner job stores its start too, so that `list` shows which one crashes.
    let mut enclosing = lease.jobs().skip(1).filter_map(log_of);
    let is_suspect = enclosing.any(|outer| outer.start.follows_crashes);
    let start = stored
        .as_ref()
        .filter(|it| is_suspect || !it.leaves_out_successes());
    let written = start.map(|start| {
        let (until_written, written) = oneshot::channel::<()>();
        quorum.update_runs(lease.key(), start, until_written);
        written
    });
    *lease.run.active.locked() = Some(Box::new(ActiveRun {
        log,
        stored,
        until_stored: quorum.context.lifecycle.unreported_runs.guard(),
    }));

    let counts_crash = (is_under_repeat || is_suspect) && lease.held.was_granted();
    if let Some(written) = written.filter(|_| counts_crash) {
        let wait = pin!(async { timeout(quorum.node_timeout, written).await });
        quorum.context.runtime.run(wait).await;
    }
}

/// Returns the log of the lease's run, if that has started and not yet ended.
pub(crate) fn log_of(lease: &LeaseInner) -> Option<Arc<RunLog>> {
    let active = lease.run.active.locked();
    let run: &ActiveRun = active.as_ref()?.downcast_ref()?;
    Some(Arc::clone(&run.log))
}

/// Ends the lease's run, if it has one: classifies the end, stores it, and leaves it to the [`RunLog`]. Call this after the
/// release, when nothing can change the outcome.
pub(crate) fn end(lease: &LeaseInner) {
    let Some(run) = take::<ActiveRun>(lease) else {
        return;
    };
    let outcome = run.log.end.get_or_init(|| RunEnd::of(lease)).outcome;

    let is_left_out =
        |it: &RunsUpdate| outcome == RunOutcome::Succeeded && it.leaves_out_successes();
    if let Some(mut update) = run.stored.filter(|it| !is_left_out(it)) {
        if let Some(stored) = &mut update.run {
            (stored.duration, stored.outcome) = (Some(run_time(lease)), outcome);
        }
        let quorum = &lease.held.quorum;
        quorum.update_runs(lease.key(), &update, run.until_stored);
    }
}
