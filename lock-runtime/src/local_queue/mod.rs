//! The callers of one process that want the same lock.
//!
//! The first caller gets a [turn](Turn). With it, it may ask the nodes, and hold the lock. The others wait,
//! and cost the nodes nothing. When the turn is dropped, the next caller gets it. If the lock is still good, the next
//! caller gets the lock too, without a request to the nodes (see [`handover`]).
//!
//! A caller whose time is over gets the latest error of the caller with the turn. If there is none yet, it waits for
//! it.
//!
//! A queue exists while a caller has the turn. An unused key leaves nothing behind.

pub(crate) mod handover;
mod turn;
mod waiters;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use crate::error::LockError;
use crate::key::LockKey;
use crate::node::Lookup;
use crate::quorum::expiry::Expiry;
use crate::quorum::{Grant, NotAcquired, Origin, Startup};
use crate::util::mutex::Locked;

pub(crate) use turn::Turn;
pub(crate) use turn::permit_set::{PermitSet, PermitSets};

use waiters::{Waiter, Waiters};

/// The queues of a manager.
#[derive(Debug)]
pub(crate) struct LocalQueue {
    keys: Mutex<Keys>,
    /// How long a caller waits for an error after its time is over. The caller with the turn may be a future that is
    /// never polled.
    grace: Duration,
    startup: Startup,
}

#[derive(Debug, Default)]
struct Keys {
    queues: HashMap<LockKey, KeyQueue>,
    /// The number of the last caller.
    last: u64,
    /// The callers that a shutdown refuses.
    closed_for: Vec<Origin>,
}

/// The callers that wait for one lock, in the order in which they came.
#[derive(Debug, Default)]
struct KeyQueue {
    waiters: Waiters,
    /// The lease of the caller with the turn.
    lease: Option<Arc<Expiry>>,
    /// The caller with the turn has `remember`.
    remembers: bool,
    /// Why its last attempt failed.
    error: Option<LockError>,
    /// It wants several locks, and waits for its turn for this later one.
    waits_for: Option<LockKey>,
    /// How many callers have had their turn.
    turns: u32,
}

/// What a waiting caller needs from a lock that is handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandoverNeeds {
    pub(crate) ttl: Duration,
    pub(crate) fenced: bool,
    /// It needs no other lock at the same time.
    pub(crate) alone: bool,
    /// Callers that look for the same record share it.
    pub(crate) lookup: Option<Lookup>,
    pub(crate) origin: Origin,
    pub(crate) redis_is_optional: bool,
}

impl HandoverNeeds {
    fn remembers(&self) -> bool {
        matches!(self.lookup, Some(Lookup::Result(_)))
    }
}

/// Until when a caller waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// It makes one attempt.
    FirstAttempt,
    Deadline(Instant),
    Forever,
}

/// It is a caller's turn.
#[derive(Debug)]
pub(crate) struct NextTurn {
    /// The lock, if it was handed over. It is dropped before the turn, so the next caller asks after the release.
    pub(crate) grant: Option<Grant>,
    pub(crate) turn: Turn,
}

impl Keys {
    /// The error of a caller whose time is over, if it is known.
    fn error(&self, key: &LockKey, now: Instant) -> Option<LockError> {
        // Callers take their keys in one order, so this has no circle.
        let mut last = key;
        while let Some(later) = self
            .queues
            .get(last)
            .and_then(|queue| queue.waits_for.as_ref())
        {
            last = later;
        }
        match self
            .queues
            .get(last)
            .and_then(|queue| queue.error(last, now))
        {
            error if last == key => error,
            Some(LockError::NoQuorum { reason, votes, .. }) => {
                Some(LockError::no_quorum(key, reason, votes))
            }
            error => {
                let left = error.and_then(|error| error.retry_after());
                Some(LockError::busy(key, left.unwrap_or_default(), Vec::new()))
            }
        }
    }
}

impl KeyQueue {
    /// Takes the caller that gets the turn next.
    fn take_next(&mut self) -> Option<Waiter> {
        let next = self.waiters.take_next()?;
        self.remembers = next.needs.remembers();
        self.turns = self.turns.wrapping_add(1);
        Some(next)
    }

    /// Why the caller with the turn has the lock, or has not got it.
    fn error(&self, key: &LockKey, now: Instant) -> Option<LockError> {
        let left = self.lease.as_ref().map(|lease| lease.remaining(now));
        match left.filter(|left| !left.is_zero()) {
            Some(left) => Some(LockError::busy(key, left, Vec::new())),
            None => self.error.clone(),
        }
    }
}

impl LocalQueue {
    pub(crate) fn new(grace: Duration) -> Self {
        Self {
            keys: Mutex::default(),
            grace,
            startup: Startup::default(),
        }
    }

    /// The grace begins after the startup, because the caller with the turn waits for the first connections.
    pub(crate) fn after(self, startup: Startup) -> Self {
        Self { startup, ..self }
    }

    /// The turn, if no other caller has it.
    ///
    /// # Errors
    ///
    /// The place in the queue, or an error if the caller does not wait.
    pub(crate) fn join(
        self: &Arc<Self>,
        key: &LockKey,
        needs: HandoverNeeds,
        until: Until,
        now: Instant,
    ) -> Result<Turn, Result<QueuePlace, LockError>> {
        self.join_as(&mut None, key, needs, until, now)
    }

    /// Joins the queue for a caller that may come back. With its number, it is before all callers that came later.
    pub(crate) fn join_as(
        self: &Arc<Self>,
        number: &mut Option<u64>,
        key: &LockKey,
        needs: HandoverNeeds,
        until: Until,
        now: Instant,
    ) -> Result<Turn, Result<QueuePlace, LockError>> {
        let mut keys = self.keys();
        if keys.closed_for.contains(&needs.origin) {
            return Err(Err(LockError::shutting_down(key)));
        }
        let needs_answer = until == Until::FirstAttempt;
        if needs_answer && let Some(error) = keys.error(key, now) {
            return Err(Err(error));
        }
        keys.last += 1;
        let number = *number.get_or_insert(keys.last);
        let Some(queue) = keys.queues.get_mut(key) else {
            let queue = KeyQueue {
                remembers: needs.remembers(),
                ..KeyQueue::default()
            };
            keys.queues.insert(key.clone(), queue);
            return Ok(Turn::new(self, key));
        };

        let (caller, turn) = oneshot::channel();
        queue.waiters.insert(number, Waiter { needs, caller });
        if needs_answer {
            queue.waiters.set_overdue(number);
        }
        Err(Ok(QueuePlace {
            queue: Arc::clone(self),
            key: key.clone(),
            number,
            turn,
        }))
    }

    /// Whether a caller of this process holds the lock or has found it busy, and does not look for a stored result.
    pub(crate) fn may_hide_result(&self, key: &LockKey) -> bool {
        let keys = self.keys();
        let queue = keys.queues.get(key);
        queue.is_some_and(|queue| {
            !queue.remembers && (queue.lease.is_some() || queue.error.is_some())
        })
    }

    /// The last error no longer describes the lock.
    fn forget_error(&self, key: &LockKey) {
        if let Some(queue) = self.keys().queues.get_mut(key) {
            queue.error = None;
        }
    }

    /// These callers get no lock any more.
    pub(crate) fn close(&self, origin: Origin) {
        let mut keys = self.keys();
        if !keys.closed_for.contains(&origin) {
            keys.closed_for.push(origin);
        }
        let queues = keys.queues.iter_mut();
        let waiters: Vec<_> = queues
            .flat_map(|(key, queue)| {
                let waiters = queue.waiters.take_from(origin).into_iter();
                waiters.map(|waiter| (key.clone(), waiter))
            })
            .collect();
        drop(keys);
        for (key, waiter) in waiters {
            let _ = waiter
                .caller
                .send(Err(LockError::shutting_down(&key).into()));
        }
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.locked()
    }
}

/// A place in a queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct QueuePlace {
    queue: Arc<LocalQueue>,
    key: LockKey,
    number: u64,
    turn: oneshot::Receiver<Result<NextTurn, NotAcquired>>,
}

impl QueuePlace {
    /// Waits for the turn, or until the time of the caller is over and its error is known.
    pub(crate) async fn wait(mut self, until: Until) -> Result<NextTurn, NotAcquired> {
        match until {
            Until::Forever => return self.await,
            Until::FirstAttempt => {}
            Until::Deadline(at) => {
                if let Ok(turn) = timeout_at(at.into(), &mut self).await {
                    return turn;
                }
                if let Some(error) = self.error() {
                    return Err(error.into());
                }
            }
        }
        if !self.queue.startup.is_over() {
            let startup = self.queue.startup.clone();
            if let Either::Left((turn, _)) = select(&mut self, Box::pin(startup.over())).await {
                return turn;
            }
        }
        // With permits, each caller before this one may succeed. So the grace begins again while the queue moves.
        loop {
            let before = self.turns();
            match timeout(self.queue.grace, &mut self).await {
                Ok(turn) => return turn,
                Err(_) if self.turns() != before => {}
                Err(_) => return Err(LockError::busy(&self.key, Duration::ZERO, Vec::new()).into()),
            }
        }
    }

    fn turns(&self) -> Option<u32> {
        Some(self.queue.keys().queues.get(&self.key)?.turns)
    }

    /// The error of a caller whose time is over. If it is not known yet, it is sent later.
    fn error(&self) -> Option<LockError> {
        let mut keys = self.queue.keys();
        let error = keys.error(&self.key, crate::util::time::now().into_std());
        let queue = keys.queues.get_mut(&self.key)?;
        queue.waiters.set_overdue(self.number);
        error
    }
}

impl Future for QueuePlace {
    type Output = Result<NextTurn, NotAcquired>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let turn = Pin::new(&mut self.turn).poll(context);
        // The queue always answers.
        turn.map(|turn| turn.unwrap_or_else(|_| Err(LockError::shutting_down(&self.key).into())))
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut keys = self.queue.keys();
        let queue = keys.queues.get_mut(&self.key);
        let waiter = queue.and_then(|queue| queue.waiters.remove(self.number));
        drop(keys);
        drop(waiter);
        // The lock was handed over at this moment.
        if let Ok(Ok(NextTurn {
            grant: Some(grant),
            turn,
        })) = self.turn.try_recv()
        {
            drop(handover::pass_on(turn, grant));
        }
    }
}

#[cfg(test)]
mod tests;
