//! What the manager of `assert_replays` observes about its jobs, and its calls with a stored result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use crate::error::LockError;

pub(crate) type ReplayLog = Mutex<Observed>;

#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The calls, by their result key or job key.
    pub(crate) calls: BTreeMap<String, CallsOfKey>,
    /// The keys of the calls that a replay does not reach. They only explain records in the table.
    pub(crate) inner: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct CallsOfKey {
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
