//! What outlives a lock on a node, and what a node looks for before it grants the lock.

pub(super) mod record;
pub(super) mod result;

use std::time::Duration;

use super::{Job, KeptRecord, KeptResult, ResultLookup};

/// What makes a lock unnecessary, if a node has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookup {
    Job(Job),
    Result(ResultLookup),
}

/// What a successful function leaves next to its lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    Run(KeptRecord),
    Result(KeptResult),
}

impl Kept {
    pub(crate) fn run(&self) -> Option<&KeptRecord> {
        match self {
            Self::Run(run) => Some(run),
            Self::Result(_) => None,
        }
    }

    pub(crate) fn result(&self) -> Option<&KeptResult> {
        match self {
            Self::Run(_) => None,
            Self::Result(result) => Some(result),
        }
    }

    /// How long a node keeps it from now on.
    pub(crate) fn left_mut(&mut self) -> &mut Duration {
        match self {
            Self::Run(run) => &mut run.left,
            Self::Result(result) => &mut result.left,
        }
    }

    /// The size of its part that can be large.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Run(run) => run.record.owner.0.len(),
            Self::Result(result) => result.content.payload.len(),
        }
    }
}

/// The mark of a point of no return, and how long a node keeps it from now on. A server stores `1 <token> <life in milliseconds>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptMark {
    /// The fencing token of its function.
    pub(crate) token: u64,
    pub(crate) life: Duration,
    pub(crate) left: Duration,
}

impl KeptMark {
    pub(crate) fn age(&self) -> Duration {
        self.life.saturating_sub(self.left)
    }

    /// As in `mark.lua`, a text that cannot be read is a new mark that no clearing hides.
    pub(crate) fn read(text: &[u8], left: Duration) -> Self {
        let read = || {
            let mut numbers = text
                .strip_prefix(b"1 ")?
                .splitn(2, |byte| *byte == b' ')
                .map(record::number);
            Some((numbers.next()??, Duration::from_millis(numbers.next()??)))
        };
        let (token, life) = read().unwrap_or((u64::MAX, left));
        Self { token, life, left }
    }
}
