//! Matches responses to the callers that a connection's task has taken from the outbox. The task owns this queue, so it
//! needs no mutex.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redis::{ErrorKind, RedisError, RedisResult, Value};
use tokio::time::Instant;

use super::{Caller, Outbox, Shared};
use crate::node::Action;
use crate::node::redis::commands::responses::ReleaseResponse;

pub(super) struct InFlight {
    shared: Arc<Shared>,
    /// The callers awaiting a response, in the order of their commands.
    callers: VecDeque<Caller>,
    /// The number of callers at the front that need no further deadline check, because they have no deadline or have
    /// already timed out.
    checked: usize,
    /// One entry for each caller at the front, up to the last one that has timed out: the deadline that it has missed, or
    /// that of the next caller that has one.
    overdue: VecDeque<Instant>,
    /// The responses collected so far for the first caller, if it expects several.
    answers: Vec<Value>,
    /// True until the connection's first caller, the handshake, has received all its responses.
    pub(super) is_handshake: bool,
}

impl InFlight {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            callers: VecDeque::new(),
            checked: 0,
            overdue: VecDeque::new(),
            answers: Vec::new(),
            is_handshake: true,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.callers.is_empty()
    }

    pub(super) fn take_from(&mut self, outbox: &mut Outbox) {
        self.callers.append(&mut outbox.callers);
        self.shared
            .in_flight
            .store(self.callers.len(), Ordering::Release);
    }

    /// Assigns a response to the oldest caller, and completes that caller once it has all its responses.
    pub(super) fn answer(&mut self, value: Value) -> RedisResult<()> {
        if self.is_empty() {
            // A caller that wrote directly to the socket may still be in the outbox.
            self.take_from(&mut Arc::clone(&self.shared).outbox());
        }
        if self
            .callers
            .front()
            .is_some_and(|first| self.answers.len() + 1 < first.answers())
        {
            self.answers.push(value);
            return Ok(());
        }
        self.is_handshake = false;
        self.checked = self.checked.saturating_sub(1);
        if self.overdue.pop_front().is_some() {
            self.shared.set_overdue_since(self.overdue.front().copied());
        }
        let caller = self.callers.pop_front();
        self.shared
            .in_flight
            .store(self.callers.len(), Ordering::Release);
        if let Some(result_bytes @ 1..) = caller.as_ref().map(Caller::result_bytes) {
            self.shared
                .result_bytes
                .fetch_sub(result_bytes, Ordering::Relaxed);
        }
        match caller {
            Some(Caller::Lock(server, request)) => match self.answers.pop() {
                Some(first) => server.read_pair(request, [first, value]),
                None => server.read(request, Ok(value)),
            },
            Some(Caller::Commands(caller, _)) => {
                self.answers.push(value);
                // The caller may have stopped waiting.
                drop(caller.send(Ok(mem::take(&mut self.answers))));
            }
            Some(Caller::Discard { release, .. }) => {
                if let Some((owner, node)) = release
                    && ReleaseResponse::is_complete(self.answers.first(), &value)
                {
                    owner.sent_to.clear(node);
                }
                self.answers.clear();
            }
            None => return Err((ErrorKind::Parse, "an answer without a request").into()),
        }
        Ok(())
    }

    /// Fails the lock requests that have missed their deadline, and returns the next deadline. All requests have the
    /// same timeout, so deadlines are checked in queue order. A request whose late response still counts is only
    /// marked as overdue.
    pub(super) fn fail_overdue(&mut self, now: Instant) -> Option<Instant> {
        while let Some(caller) = self.callers.get_mut(self.checked) {
            if let Caller::Lock(server, queued) = caller {
                let deadline = queued.request.deadline;
                if deadline.at() > now {
                    return Some(deadline.at());
                }
                self.overdue.resize(self.checked + 1, deadline.at());
                self.shared.set_overdue_since(self.overdue.front().copied());
                if !queued.request.counts_late() {
                    time_out(caller);
                } else if !mem::replace(&mut queued.is_overdue, true) {
                    server.record_timeout(queued);
                    queued.reply.report_timeout(&queued.request);
                }
            }
            self.checked += 1;
        }
        None
    }

    /// Returns the error if it was the only response to the handshake. A server that rejects a connection sends a
    /// single error, however many commands it received.
    pub(super) fn handshake_error(&self) -> Option<RedisError> {
        match &*self.answers {
            [only] if self.is_handshake => only.clone().extract_error().err(),
            _ => None,
        }
    }

    /// Marks the connection as closed, and fails all current and future callers with `error`.
    pub(super) fn close(&mut self, error: &RedisError) {
        self.shared.is_closed.store(true, Ordering::Release);
        let mut outbox = self.shared.outbox();
        outbox.closed.get_or_insert_with(|| error.clone());
        outbox.bytes = Vec::new();
        outbox.socket = None;
        let queued = mem::take(&mut outbox.callers);
        drop(outbox);
        for caller in self.callers.drain(..).chain(queued) {
            caller.fail(error);
        }
    }
}

/// Fails a lock request, and leaves a placeholder for its responses.
fn time_out(caller: &mut Caller) {
    let release = match caller {
        Caller::Lock(_, queued) if matches!(queued.request.action, Action::Release { .. }) => {
            Some((Arc::clone(&queued.request.owner), queued.reply.node()))
        }
        _ => None,
    };
    let placeholder = Caller::Discard {
        answers: caller.answers(),
        result_bytes: caller.result_bytes(),
        release,
    };
    if let Caller::Lock(server, queued) = mem::replace(caller, placeholder) {
        let timeout = queued.request.deadline.missed();
        server.read(queued, Err(timeout));
    }
}
