//! What the body of a job and its lease tell each other. `jobs/run.rs` owns the rest of a run.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::{LeaseInner, current};
use crate::node::{LockOwner, RunOutcome, StoredRecord};
use crate::schedule::Schedule;

#[derive(Debug, Default)]
pub(crate) struct JobRun {
    /// When the body started, which can be after a wait for its database.
    pub(crate) began: OnceLock<Instant>,
    /// Whether this process waited for another holder that ended without a success.
    pub(crate) is_takeover: AtomicBool,
    has_seen_shutdown: AtomicBool,
    /// The outcome of a run whose body has stopped its work before the lease ended.
    pub(crate) given_outcome: OnceLock<RunOutcome>,
    /// Carries the `ActiveRun` of `jobs` to the function that releases the lock, which may be a nested one in another task.
    /// That value refers to this lease, so the function must take it out.
    pub(crate) active: Mutex<Option<Box<dyn Any + Send>>>,
}

impl JobRun {
    pub(crate) fn has_started(&self) -> bool {
        self.began.get().is_some()
    }

    /// Whether a lease has told the body about a shutdown.
    pub(crate) fn has_seen_shutdown(&self) -> bool {
        self.has_seen_shutdown.load(Ordering::Acquire)
    }
}

/// Returns the job's last-run record, as read when the lock was acquired, or `None` after the release.
pub(crate) fn last_run(lease: &LeaseInner) -> Option<StoredRecord> {
    lease.held.read(lease.key(), |it| it.last_run().cloned())
}

/// How long the body of the job has been running.
pub(crate) fn run_time(lease: &LeaseInner) -> Duration {
    let began = lease.run.began.get();
    began.map_or_default(|at| lease.context().since(*at))
}

/// Returns the owner under which the job holds its lock, or `None` after the release.
pub(crate) fn owner(lease: &LeaseInner) -> Option<LockOwner> {
    lease.held.read(lease.key(), |it| Some(it.owner()))
}

/// Records that this process waited for `holder` before it acquired the lock.
pub(crate) fn follow(lease: &LeaseInner, holder: &LockOwner) {
    let has_succeeded = last_run(lease).is_some_and(|last| last.record.owner == *holder);
    let is_takeover = &lease.run.is_takeover;
    is_takeover.store(!has_succeeded, Ordering::Release);
}

/// Records that a job has seen the shutdown. This marks the innermost job around `lease`, and the innermost job around the
/// caller. The two differ if an inner job polls the lease of an enclosing function.
pub(super) fn record_seen_shutdown(lease: &LeaseInner) {
    let running = current::innermost();
    let around_caller = running.as_ref().and_then(|lease| lease.jobs().next());
    for job in lease.jobs().take(1).chain(around_caller) {
        job.run.has_seen_shutdown.store(true, Ordering::Release);
    }
}

/// Whether this is a job whose body has seen the shutdown, so that its `Ok` becomes an error. A job with `every` is
/// exempt, because it saves its progress by returning `Ok`, unless another kind of job around it needs that run.
pub(crate) fn may_have_stopped_early(lease: &LeaseInner) -> bool {
    lease.run.has_seen_shutdown() && !lease.jobs().all(is_periodic)
}

/// Whether this is a job with `every` that has seen the shutdown. It may have left work, which must not wait for a whole
/// period, so its `Ok` does not count as a success.
pub(super) fn may_have_left_work(lease: &LeaseInner) -> bool {
    is_periodic(lease) && lease.run.has_seen_shutdown()
}

fn is_periodic(lease: &LeaseInner) -> bool {
    matches!(lease.plan.schedule(), Some(Schedule::Every(_)))
}
