//! The progress of a job's run, which its log lines describe.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::{LeaseInner, current};
use crate::node::{LockOwner, RunOutcome, RunsUpdate, StoredRecord};
use crate::quorum::Schedule;
use crate::util::wall_clock::after;

#[derive(Debug, Default)]
pub(crate) struct JobRun {
    /// When the body started, which can be after a wait for its database, and when the run was due. With `every`, that
    /// depends on the last-run record, which is gone after the release.
    start: OnceLock<(Instant, Option<SystemTime>)>,
    is_takeover: AtomicBool,
    is_retry: AtomicBool,
    awaits_repeat: AtomicBool,
    lost_its_repeat: AtomicBool,
    has_seen_shutdown: AtomicBool,
    is_end_logged: AtomicBool,
    /// What the start of the run adds to the job's recent runs.
    pub(crate) stored: OnceLock<Box<RunsUpdate>>,
    /// The outcome of a run whose body has stopped its work before the lease ended.
    pub(crate) given_outcome: OnceLock<RunOutcome>,
}

impl JobRun {
    pub(crate) fn has_started(&self) -> bool {
        self.start.get().is_some()
    }

    pub(crate) fn due(&self) -> Option<SystemTime> {
        self.start.get()?.1
    }

    /// Returns `true` once for a run that has started, to the caller that logs its end.
    pub(crate) fn claim_end_line(&self) -> bool {
        self.has_started() && !self.is_end_logged.swap(true, Ordering::AcqRel)
    }

    /// Whether this process waited for another holder that ended without a success.
    pub(crate) fn is_takeover(&self) -> bool {
        self.is_takeover.load(Ordering::Acquire)
    }

    /// Whether `repeat` is retrying a run that failed in this process.
    pub(crate) fn is_retry(&self) -> bool {
        self.is_retry.load(Ordering::Acquire)
    }

    /// Whether `repeat` will log a failure. It does so after the release, once its closure has returned the error.
    pub(crate) fn awaits_repeat(&self) -> bool {
        self.awaits_repeat.load(Ordering::SeqCst)
    }

    pub(crate) fn join_repeat(&self, is_retry: bool) {
        self.awaits_repeat.store(true, Ordering::SeqCst);
        self.is_retry.store(is_retry, Ordering::Release);
    }

    pub(crate) fn leave_repeat(&self) {
        self.awaits_repeat.store(false, Ordering::SeqCst);
    }

    /// Records that `repeat` was dropped while the body was running.
    pub(crate) fn lose_repeat(&self) {
        self.lost_its_repeat.store(true, Ordering::Release);
    }

    pub(crate) fn lost_its_repeat(&self) -> bool {
        self.lost_its_repeat.load(Ordering::Acquire)
    }

    /// Whether a lease has told the body about a shutdown.
    pub(crate) fn has_seen_shutdown(&self) -> bool {
        self.has_seen_shutdown.load(Ordering::Acquire)
    }
}

/// Records the start of the body. A shutdown then waits for the line about its end.
pub(crate) fn start(lease: &LeaseInner) {
    let start = (lease.context().now(), due(lease));
    if lease.run.start.set(start).is_ok() {
        lease.context().lifecycle.unreported_runs.enter();
    }
}

/// Returns the job's last-run record, as read when the lock was acquired, or `None` after the release.
pub(crate) fn last_run(lease: &LeaseInner) -> Option<StoredRecord> {
    lease.held.read(lease.key(), |it| it.last_run().cloned())
}

/// How long the body of the job has been running.
pub(crate) fn run_time(lease: &LeaseInner) -> Duration {
    let start = lease.run.start.get();
    start.map_or(Duration::ZERO, |(at, _)| lease.context().since(*at))
}

pub(crate) fn acquired_at(lease: &LeaseInner) -> SystemTime {
    let now = lease.context().wall_clock.now();
    now.checked_sub(lease.held.age()).unwrap_or(now)
}

/// Returns when this run was due, or `None` if its tick is a plain number. With `every`, a run is due when the previous
/// period ends, or immediately if there is no last-run record.
fn due(lease: &LeaseInner) -> Option<SystemTime> {
    match (lease.plan.schedule()?, last_run(lease)) {
        (Schedule::Every(period), Some(last)) => {
            after(acquired_at(lease), period).checked_sub(last.since_begin())
        }
        (Schedule::Every(_), None) => Some(acquired_at(lease)),
        (schedule, _) => schedule.due(),
    }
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
