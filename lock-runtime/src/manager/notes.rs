//! What the manager of `assert_replays` notes about its jobs, and its calls with a stored result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use crate::error::LockError;
use crate::lease::current;
use crate::options::{Body, LockOptions, Storage};
use crate::util::mutex::Locked;

#[derive(Debug, Default)]
pub(crate) struct Notes(pub(crate) Mutex<Noted>);

#[derive(Debug, Default)]
pub(crate) struct Noted {
    /// The calls, by their result key or job key.
    pub(crate) calls: BTreeMap<String, Call>,
    /// The keys of the calls that a replay does not reach. They only explain records in the table.
    pub(crate) inner: BTreeSet<String>,
}

/// All calls with one key.
#[derive(Debug, Default)]
pub(crate) struct Call {
    pub(crate) is_job: bool,
    pub(crate) locks: BTreeSet<String>,
    pub(crate) has_replayed: bool,
    /// What went wrong first.
    pub(crate) problem: Option<Problem>,
}

#[derive(Debug)]
pub(crate) enum Problem {
    NoDatabase,
    BodyFailed,
    Error(LockError),
}

impl Notes {
    pub(crate) fn begin(&self, options: &LockOptions) {
        if !options.is_job() && options.remember.is_none() {
            return;
        }
        let key = options.first_key().as_str().to_owned();
        let enclosing = current::all();
        let enclosing = enclosing.iter().rev().map(|lease| &lease.inner().options);
        let mut noted = self.0.locked();
        if enclosing.clone().any(|outer| outer.remember.is_some()) {
            noted.inner.insert(key);
            return;
        }

        let call = noted.calls.entry(key.clone()).or_default();
        call.is_job = options.is_job();
        if !call.is_job && options.storage == Storage::Nodes {
            call.problem = Some(Problem::NoDatabase);
        }

        // The function's other attributes count too, and are a job's only way to take more locks.
        let stacked = enclosing.take_while(|outer| outer.body != Body::Code);
        let stacked = stacked.filter(|outer| outer.permits.is_none());
        let keys = stacked.chain([options]).flat_map(|it| &it.keys);
        let keys = keys.map(|it| it.as_str().to_owned());
        call.locks.extend(keys.filter(|it| *it != key));
    }

    /// Notes that a call has returned a stored result, or why it has none.
    pub(crate) fn end(&self, options: &LockOptions, replayed: Result<(), Problem>) {
        let mut noted = self.0.locked();
        let Some(call) = noted.calls.get_mut(options.first_key().as_str()) else {
            return;
        };
        match replayed {
            Ok(()) => call.has_replayed = true,
            Err(problem) => _ = call.problem.get_or_insert(problem),
        }
    }
}
