//! The progress of a job's run, which its log lines describe. Other calls only record how their body ended.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use super::{LeaseInner, current};
use crate::error::LockError;
use crate::node::LockOwner;
use crate::quorum::Schedule;

#[derive(Debug, Default)]
pub(crate) struct JobRun {
    /// When the body started, which can be after a wait for its database.
    pub(crate) started: OnceLock<Instant>,
    /// When the run was due. With `every`, that depends on the last-run record, which is gone after the release.
    pub(crate) due: OnceLock<SystemTime>,
    /// Whether this process waited for another holder that ended without a success.
    pub(crate) is_takeover: AtomicBool,
    /// Whether `repeat` is retrying a run that failed in this process.
    pub(crate) is_retry: AtomicBool,
    pub(crate) ended: OnceLock<RunEnd>,
    /// The error with which the library has ended the call. A function that returns `()` or an `Option` discards it.
    pub(crate) error: OnceLock<Box<LockError>>,
    /// Whether `repeat` will log a failure. It does so after the release, once its closure has returned the error.
    pub(crate) awaits_repeat: AtomicBool,
    /// Whether `repeat` was dropped while the body was running.
    pub(crate) lost_its_repeat: AtomicBool,
    /// Whether a lease has told the body about a shutdown.
    has_seen_shutdown: AtomicBool,
    pub(crate) is_end_logged: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RunEnd {
    pub(crate) body: BodyEnd,
    pub(crate) was_shutting_down: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    Returned,
    Lost,
    Panicked,
    Cancelled,
}

impl LeaseInner {
    /// Records that this process waited for `holder` before it acquired the lock.
    pub(crate) fn follow(&self, holder: &LockOwner) {
        let last_run = self.last_run();
        let has_succeeded = last_run.is_some_and(|last| last.record.owner == *holder);
        let is_takeover = &self.run.is_takeover;
        is_takeover.store(!has_succeeded, Ordering::Release);
    }

    /// Records that a job has seen the shutdown. This marks the innermost job around this lease, and the innermost job
    /// around the caller. The two differ if an inner job polls the lease of an enclosing function.
    pub(super) fn record_seen_shutdown(&self) {
        let running = current::innermost();
        let around_caller = running.as_ref().and_then(|lease| lease.jobs().next());
        for job in self.jobs().take(1).chain(around_caller) {
            job.run.has_seen_shutdown.store(true, Ordering::Release);
        }
    }

    /// Whether this is a job whose body has seen the shutdown, so that its `Ok` becomes an error. A job with `every` is
    /// exempt, because it saves its progress by returning `Ok`, unless another kind of job around it needs that run.
    pub(crate) fn may_have_stopped_early(&self) -> bool {
        self.has_seen_shutdown() && !self.jobs().all(Self::is_periodic)
    }

    pub(crate) fn has_seen_shutdown(&self) -> bool {
        self.run.has_seen_shutdown.load(Ordering::Acquire)
    }

    pub(super) fn is_periodic(&self) -> bool {
        matches!(self.plan.schedule(), Some(Schedule::Every(_)))
    }

    pub(crate) fn record_error(&self, error: &LockError) {
        self.run.error.get_or_init(|| Box::new(error.clone()));
    }

    /// Returns the error with which the library has ended this call, or one that encloses it.
    pub(crate) fn recorded_error(&self) -> Option<&LockError> {
        let error = self.chain().find_map(|lease| lease.run.error.get());
        error.map(Box::as_ref)
    }

    /// Records how the body has ended, unless that is already known. A body that returns has ended once its outcome is
    /// stored.
    pub(crate) fn end_run(&self, body: BodyEnd) {
        self.run.ended.get_or_init(|| RunEnd {
            body,
            was_shutting_down: self.is_shutting_down(),
        });
    }
}
