//! What callers got, what bodies did, and which events happened, with the order of it all. The rules see nothing else.

use super::choices::Case;
use lock_runtime::LockError;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

/// A part of the history, in steps of a counter. It has no end while it lasts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) until: Option<u64>,
}

impl Span {
    pub(super) fn end(self) -> u64 {
        self.until.unwrap_or(u64::MAX)
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.from <= other.end() && other.from <= self.end()
    }
}

/// The history of a case that has ended.
#[derive(Debug)]
pub(super) struct Story {
    pub(super) case: Case,
    pub(super) calls: Vec<Call>,
    pub(super) events: Vec<(&'static str, Span)>,
}

/// These are in the history next to the events of a case.
pub(super) const MOMENT: &str = "the moment is reached";
pub(super) const SECOND_JOB: &str = "the second job is called";

impl Story {
    pub(super) fn spans(&self, event: &str) -> impl Iterator<Item = Span> {
        let named = self.events.iter().filter(move |(name, _)| *name == event);
        named.map(|(_, span)| *span)
    }

    pub(super) fn happened(&self, event: &str) -> bool {
        self.spans(event).next().is_some()
    }

    pub(super) fn happened_within(&self, event: &str, from: u64, until: u64) -> bool {
        let until = Some(until);
        self.spans(event)
            .any(|it| it.overlaps(Span { from, until }))
    }
}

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
    /// From the call until its answer. Without an answer, it lasts until the end of its round.
    pub(super) span: Span,
    pub(super) body: Option<Span>,
    /// Its body has ended when the `ttl` of the call was over.
    pub(super) has_outlived_ttl: bool,
    /// Its answer has come when that `ttl` was over.
    pub(super) is_answered_late: bool,
    pub(super) has_cancelled_begin: bool,
    /// What the point of no return has answered.
    pub(super) point: Option<Result<(), LockError>>,
    pub(super) has_taken_back: bool,
    pub(super) has_returned_ok: bool,
    pub(super) has_declined: bool,
    /// The user's table has its row.
    pub(super) has_committed: bool,
}

#[derive(Debug, Default)]
pub(super) struct History {
    calls: Mutex<Vec<Call>>,
    events: Mutex<Vec<(&'static str, Span)>>,
    steps: AtomicU64,
    /// Each call has a clone, until its body has ended or can no longer begin.
    pub(super) running: Arc<()>,
}

impl History {
    pub(super) fn now(&self) -> u64 {
        self.steps.fetch_add(1, SeqCst)
    }

    pub(super) fn begin(&self) -> Span {
        Span {
            from: self.now(),
            until: None,
        }
    }

    /// An event that `lasts` ends with [`end_faults`](Self::end_faults).
    pub(super) fn add_event(&self, event: &'static str, lasts: bool) {
        let mut span = self.begin();
        span.until = (!lasts).then_some(span.from);
        self.events.lock().unwrap().push((event, span));
    }

    pub(super) fn end_faults(&self) {
        for (_, span) in &mut *self.events.lock().unwrap() {
            span.until.get_or_insert_with(|| self.now());
        }
    }

    /// Ends the calls and the bodies of these replicas.
    pub(super) fn end_calls(&self, of_replica: impl Fn(usize) -> bool) {
        let mut calls = self.calls.lock().unwrap();
        for call in calls.iter_mut().filter(|call| of_replica(call.replica)) {
            for span in call.body.iter_mut().chain([&mut call.span]) {
                span.until.get_or_insert_with(|| self.now());
            }
        }
    }

    pub(super) fn story(&self, case: Case) -> Story {
        let (calls, events) = (self.calls(), self.events.lock().unwrap().clone());
        Story {
            case,
            calls,
            events,
        }
    }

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
    pub(super) fn has_begun(&self) -> bool {
        self.body.is_some()
    }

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
            (self.has_outlived_ttl, "outlived its ttl"),
            (self.is_answered_late, "answered late"),
            (self.has_cancelled_begin, "cancelled begin"),
            (self.is_early, "too early"),
            (self.has_taken_back, "took back"),
            (self.has_returned_ok, "returned Ok"),
            (self.has_declined, "declined"),
            (self.has_committed, "committed"),
        ];
        for (_, fact) in facts.iter().filter(|(holds, _)| *holds) {
            write!(f, ", {fact}")?;
        }
        write!(f, ", {:?}, body: {:?}", self.span, self.body)?;
        if let Some(point) = &self.point {
            write!(f, ", point: {point:?}")?;
        }
        write!(f, " -> {:?}", self.answer)
    }
}
