//! Jobs inside jobs. An inner job can skip or hide an error, so each enclosing job keeps a list of those with work left.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::{LeaseInner, current};
use crate::options::LockOptions;
use crate::quorum::Schedule;
use crate::util::mutex::Locked;

/// How many inner jobs a run lists. Further ones are only counted, so a second call cannot make up for them.
const MAX_LISTED_JOBS: usize = 1024;

static CALLS: AtomicU64 = AtomicU64::new(0);

/// The hash of the key, and the tick or the number of the call.
type Id = (u64, Option<u64>);

/// The part of a lease. Most leases do not need it, so it is boxed.
#[derive(Debug, Default)]
pub(crate) struct InnerJobs(Mutex<Option<Box<State>>>);

#[derive(Debug, Default)]
struct State {
    /// The names of the inner jobs that have work left.
    open: BTreeMap<Id, &'static str>,
    unlisted: usize,
    ran: u64,
    skipped: u64,
    /// The call of this job, if it is inside another one.
    call: Option<InnerCall>,
}

/// A call of a job inside a job. Until it is settled, no enclosing job succeeds.
#[derive(Debug)]
pub(crate) struct InnerCall {
    /// The name of the nearest enclosing job.
    pub(crate) outer: &'static str,
    id: Id,
    /// The innermost enclosing lease.
    around: Arc<LeaseInner>,
    /// For each enclosing job, whether it lists this call.
    is_listed: Vec<bool>,
}

impl InnerCall {
    /// `None`: this code does not run in a job.
    pub(crate) fn begin(options: &LockOptions) -> Option<Self> {
        let around = current::innermost()?;
        let tick = match options.schedule {
            Some(Schedule::Tick(tick)) => tick.number,
            // Several jobs can share the lock of a second attribute, so no later call makes up for this one.
            _ if !options.is_job() => Some(CALLS.fetch_add(1, Ordering::Relaxed)),
            _ => None,
        };
        let id = (options.first_key().digest(), tick);
        let outer = around.jobs().next()?.options.name;
        let open = |job: &LeaseInner| job.inner_jobs.open(id, options.name);
        let is_listed = around.jobs().map(open).collect();
        Some(Self {
            outer,
            id,
            around,
            is_listed,
        })
    }

    /// The schedules of the enclosing jobs.
    pub(crate) fn enclosing(&self) -> impl Iterator<Item = Schedule> {
        self.around.jobs().filter_map(|job| job.options.schedule)
    }

    /// The enclosing jobs do not have to run again for this call.
    pub(crate) fn settle(self) {
        for (job, is_listed) in self.around.jobs().zip(self.is_listed) {
            job.inner_jobs.change(|state| {
                state.unlisted -= usize::from(!is_listed);
                is_listed.then(|| state.open.remove(&self.id))
            });
        }
    }

    /// The end of the body under this lease decides.
    pub(crate) fn run_under(self, lease: &LeaseInner) {
        lease.inner_jobs.change(|state| state.call = Some(self));
    }
}

impl InnerJobs {
    /// Counts a job that starts or skips, for the nearest job around this code.
    pub(crate) fn count(runs: bool) {
        if let Some(outer) = current::innermost()
            .as_ref()
            .and_then(|it| it.jobs().next())
        {
            outer.inner_jobs.change(|state| {
                state.ran += u64::from(runs);
                state.skipped += u64::from(!runs);
            });
        }
    }

    /// How many inner jobs ran, and how many were already done or not due.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let state = self.0.locked();
        state.as_ref().map_or((0, 0), |it| (it.ran, it.skipped))
    }

    /// The name of an inner job that has work left.
    pub(crate) fn unfinished(&self) -> Option<&'static str> {
        let state = self.0.locked();
        let state = state.as_ref()?;
        let listed = state.open.values().next().copied();
        listed.or((state.unlisted > 0).then_some("unknown"))
    }

    /// Returns whether the job is listed.
    fn open(&self, id: Id, name: &'static str) -> bool {
        self.change(|state| {
            let has_room = state.open.len() < MAX_LISTED_JOBS;
            state.unlisted += usize::from(!has_room);
            has_room.then(|| state.open.insert(id, name)).is_some()
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(self.0.locked().get_or_insert_default())
    }
}

impl LeaseInner {
    /// The jobs among this lease and the locks around it.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Self> {
        self.chain().filter(|lease| lease.options.is_job())
    }

    /// The body has ended. If all locks are still held, a failure is an `Err` of the body, and its caller decides about it.
    pub(crate) fn settle_inner_call(&self) {
        let state = &self.inner_jobs.0;
        let call = state.locked().as_mut().and_then(|state| state.call.take());
        let are_held = || self.chain().all(|lease| lease.left().is_ok());
        if let Some(call) = call.filter(|_| self.has_succeeded() || are_held()) {
            call.settle();
        }
    }
}
