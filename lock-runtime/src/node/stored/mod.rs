//! The values that outlive a lock on a node: last-run records, stored results and in-doubt markers.

pub(super) mod announcement;
pub(super) mod record;
pub(super) mod result;
pub(super) mod run_list;
pub(super) mod runs;

use std::time::Duration;

use super::{Job, ResultLookup, StoredRecord, StoredResult};

/// What a node checks before it grants a lock, to find out whether the work is already done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookup {
    Job(Job),
    Result(ResultLookup),
}

/// The last-run record or result that a successful function stores next to its lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredValue {
    Run(StoredRecord),
    Result(StoredResult),
}

impl StoredValue {
    pub(crate) fn run(&self) -> Option<&StoredRecord> {
        match self {
            Self::Run(run) => Some(run),
            Self::Result(_) => None,
        }
    }

    pub(crate) fn result(&self) -> Option<&StoredResult> {
        match self {
            Self::Run(_) => None,
            Self::Result(result) => Some(result),
        }
    }

    /// Returns a mutable reference to the remaining TTL.
    pub(crate) fn left_mut(&mut self) -> &mut Duration {
        match self {
            Self::Run(run) => &mut run.left,
            Self::Result(result) => &mut result.left,
        }
    }

    /// The size of the part that can be large: a record's owner or a result's payload.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Run(run) => run.record.owner.0.len(),
            Self::Result(result) => result.content.payload.len(),
        }
    }
}

/// An in-doubt marker with its original and remaining TTL. A server stores `1 <token> <original TTL in milliseconds>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredMark {
    /// The fencing token of the call that wrote the marker.
    pub(crate) token: u64,
    pub(crate) ttl: Duration,
    pub(crate) left: Duration,
}

impl StoredMark {
    pub(crate) fn age(&self) -> Duration {
        self.ttl.saturating_sub(self.left)
    }

    /// Parses a stored marker. As in `mark.lua`, a malformed value counts as a marker that was just written. It gets
    /// the largest possible token, so it is never ignored as already cleared.
    pub(crate) fn read(text: &[u8], left: Duration) -> Self {
        let read = || {
            let mut numbers = text
                .strip_prefix(b"1 ")?
                .splitn(2, |byte| *byte == b' ')
                .map(record::parse_digits);
            Some((numbers.next()??, Duration::from_millis(numbers.next()??)))
        };
        let (token, ttl) = read().unwrap_or((u64::MAX, left));
        Self { token, ttl, left }
    }
}
