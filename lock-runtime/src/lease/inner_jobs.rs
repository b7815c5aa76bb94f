//! Jobs inside jobs. An inner job can skip or hide an error, so each enclosing job keeps a list of those with work left.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::{LeaseInner, current};
use crate::options::LockOptions;
use crate::quorum::Schedule;
use crate::util::mutex::Locked;

/// How many inner jobs a run lists. Further ones are only counted, so a second call cannot make up for them.
const MOST: usize = 1024;

/// The hash of the key, and the tick.
type Id = (u64, Option<u64>);

/// The part of a lease. Most leases do not need it, so it is boxed.
#[derive(Debug, Default)]
pub(crate) struct InnerJobs(Mutex<Option<Box<State>>>);

#[derive(Debug, Default)]
struct State {
    /// The names of the inner jobs that have work left.
    open: BTreeMap<Id, &'static str>,
    unlisted: usize,
    /// The call of this job, if it is inside another one.
    call: Option<InnerCall>,
}

/// A call of a job inside a job. Until it is settled, no enclosing job succeeds.
#[derive(Debug)]
pub(crate) struct InnerCall {
    /// The name of the nearest enclosing job.
    pub(crate) outer: &'static str,
    id: Id,
    /// All enclosing leases. For that of a job, also whether it lists this call.
    enclosing: Vec<(Arc<LeaseInner>, Option<bool>)>,
}

impl InnerCall {
    /// `None`: this code does not run in a job.
    pub(crate) fn begin(options: &LockOptions) -> Option<Self> {
        let outer = current::find(|lease| lease.inner().options.is_job())?;
        let tick = match options.schedule {
            Some(Schedule::Tick(tick)) => tick.number,
            _ => None,
        };
        let id = (options.first_key().digest(), tick);
        let enclosing = current::all().into_iter().map(|lease| {
            let lease = lease.shared();
            let is_listed = lease
                .options
                .is_job()
                .then(|| lease.inner_jobs.open(id, options.name));
            (lease, is_listed)
        });
        Some(Self {
            outer: outer.inner().options.name,
            id,
            enclosing: enclosing.collect(),
        })
    }

    /// The enclosing jobs do not have to run again for this call.
    pub(crate) fn settle(self) {
        for (lease, is_listed) in self.enclosing {
            match is_listed {
                Some(true) => drop(lease.inner_jobs.change(|state| state.open.remove(&self.id))),
                Some(false) => lease.inner_jobs.change(|state| state.unlisted -= 1),
                None => {}
            }
        }
    }

    /// The end of the body under this lease decides.
    pub(crate) fn run_under(self, lease: &LeaseInner) {
        lease.inner_jobs.change(|state| state.call = Some(self));
    }
}

impl InnerJobs {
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
            let has_room = state.open.len() < MOST;
            if has_room {
                state.open.insert(id, name);
            } else {
                state.unlisted += 1;
            }
            has_room
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(self.0.locked().get_or_insert_default())
    }
}

impl LeaseInner {
    /// The body has ended. If all locks are still held, a failure is an `Err` of the body, and its caller decides about it.
    pub(crate) fn settle_inner_call(&self) {
        let call = self
            .inner_jobs
            .0
            .locked()
            .as_mut()
            .and_then(|state| state.call.take());
        let Some(call) = call else {
            return;
        };
        let is_held = |lease: &Self| lease.left().is_ok();
        let mut enclosing = call.enclosing.iter();
        if self.has_succeeded() || is_held(self) && enclosing.all(|(lease, _)| is_held(lease)) {
            call.settle();
        }
    }
}
