//! What the manager of `assert_replays` observes about its calls.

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
    /// The keys of the plain locks that were taken outside any other lock.
    pub(crate) plain_locks: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct CallsOfKey {
    /// The `name` of the function. Copies of a function share it.
    pub(crate) function: &'static str,
    /// `None` unless it is a job.
    pub(crate) schedule: Option<String>,
    /// The shortest `remember`.
    pub(crate) remember_ms: Option<u64>,
    /// The locks that any call has taken.
    pub(crate) locks: BTreeSet<String>,
    pub(crate) locks_of_every_call: BTreeSet<String>,
    pub(crate) replayed: Option<Reserialized>,
    /// What went wrong first.
    pub(crate) problem: Option<Problem>,
}

/// A replayed value, as its type writes it today.
#[derive(Debug, Default)]
pub struct Reserialized {
    pub(crate) json: String,
    /// The names of its structs' fields. The other names in `json` are map keys and variants.
    pub(crate) fields: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) enum Problem {
    NoDatabase,
    BodyFailed,
    Error(LockError),
}
