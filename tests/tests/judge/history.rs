//! What callers got and what bodies did. The rules see nothing else.

use lock_runtime::LockError;
use std::fmt;
use std::sync::{Arc, Mutex};

#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The number of the call whose body has returned it.
    Value(usize),
    /// The body has returned `Err`, or has panicked.
    Failed,
    Error(LockError),
}

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Call {
    /// 0 is the first call with its neighbour, 1 the retry, and 2 the last call, for which all is healthy.
    pub(super) round: usize,
    pub(super) replica: usize,
    pub(super) has_other_key: bool,
    pub(super) store: &'static str,
    /// Its tick has not come yet.
    pub(super) is_early: bool,
    /// The lock around it has given this answer, and the function was not called.
    pub(super) is_enclosing: bool,
    /// `None`: the caller was dropped, or its process has ended.
    pub(super) answer: Option<Answer>,
    pub(super) has_begun: bool,
    /// What the point of no return has answered.
    pub(super) point: Option<Result<(), LockError>>,
    pub(super) has_taken_back: bool,
    pub(super) has_returned_ok: bool,
    /// The user's table has its row.
    pub(super) has_committed: bool,
}

#[derive(Debug, Default)]
pub(super) struct History {
    calls: Mutex<Vec<Call>>,
    /// Each call has a clone, until its body has ended or can no longer begin.
    pub(super) running: Arc<()>,
}

impl History {
    /// Returns the number of the call.
    pub(super) fn add(&self, call: Call) -> usize {
        let mut calls = self.calls.lock().unwrap();
        calls.push(call);
        calls.len() - 1
    }

    pub(super) fn note(&self, number: usize, change: impl FnOnce(&mut Call)) {
        change(&mut self.calls.lock().unwrap()[number]);
    }

    pub(super) fn has_running_body(&self) -> bool {
        Arc::strong_count(&self.running) > 1
    }

    pub(super) fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().clone()
    }
}

impl Call {
    pub(super) fn is_busy_in_redis(&self) -> bool {
        matches!(
            self.answer,
            Some(Answer::Error(LockError::Busy {
                is_in_database: false,
                ..
            }))
        )
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "round {}, replica {}, {}",
            self.round, self.replica, self.store
        )?;
        let facts = [
            (self.has_other_key, "other key"),
            (self.is_enclosing, "the job around it"),
            (self.has_begun, "began"),
            (self.is_early, "too early"),
            (self.has_taken_back, "took back"),
            (self.has_returned_ok, "returned Ok"),
            (self.has_committed, "committed"),
        ];
        for (_, fact) in facts.iter().filter(|(holds, _)| *holds) {
            write!(f, ", {fact}")?;
        }
        if let Some(point) = &self.point {
            write!(f, ", point: {point:?}")?;
        }
        write!(f, " -> {:?}", self.answer)
    }
}
