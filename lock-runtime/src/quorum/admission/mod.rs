//! Admission control: keeps the queues of the servers short, so that an overloaded Redis still serves at its capacity.
//!
//! Without it, a queue that is longer than `node_timeout` never drains. Each request in it times out, and its caller
//! adds a release and another acquire. Renewals wait in the same queue, so held locks are lost too.
//!
//! Each attempt therefore needs a [`Slot`] in a congestion [`window`], which shrinks when the round trips to a majority
//! of the nodes become slow ([`load`]). Other attempts wait in a [`queue`] in this process. Once the servers are known
//! to be overloaded, the attempt of a new call is rejected after `node_timeout`, and the call retries within its `wait`.
//! Releases and renewals need no slot. Each shard of a Cluster has its own window.

mod load;
mod queue;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::rules::votes::Decision;
use super::verdict::refusal;
use super::{AcquireRequest, Quorum};
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Lag, Node, ShardId};
use crate::telemetry::{self, QuorumOutcome};
use crate::util::mutex::Locked;
use crate::util::opaque::Opaque;

use load::Load;
use queue::{CHECK_INTERVAL, Position, Queue};

/// How many waiting attempts are started or rejected at a time, so that a long queue cannot delay renewals.
const MAX_BATCH: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Priority {
    /// Goes first and is never rejected. See [`AcquireRequest::has_priority`].
    High,
    Normal,
}

/// Why a waiting attempt does not start.
#[derive(Clone, Copy, Debug)]
enum Denied {
    Overloaded,
    /// Too few nodes have responded for as long as the attempt's own requests could have taken.
    TimedOut,
    Stopped,
}

/// A manager's queues, by shard.
#[derive(Clone, Debug)]
pub(crate) struct Admission(Opaque<Mutex<BTreeMap<ShardId, Queue>>>);

impl Default for Admission {
    fn default() -> Self {
        Self(Opaque::new(Mutex::default()))
    }
}

impl Admission {
    /// Whether attempts are waiting because servers are slow.
    pub(crate) fn is_limiting(&self) -> bool {
        let queues = self.0.locked();
        let mut queues = queues.values();
        queues.any(|queue| queue.window.is_reduced() && queue.has_waiters())
    }
}

/// The right to make one attempt. Dropping it lets the next one start.
#[derive(Debug)]
pub(super) struct Slot {
    quorum: Opaque<Quorum>,
    shard: ShardId,
    priority: Priority,
}

impl Quorum {
    /// Waits until an attempt may start.
    pub(super) async fn wait_for_slot(
        self: &Arc<Self>,
        request: &AcquireRequest,
    ) -> Result<Slot, LockError> {
        let shard = match &request.permit {
            Some(wire_key) => self.shard("", wire_key),
            None => self.shard(&self.prefix, request.key.as_str()),
        };
        let priority = if request.has_priority {
            Priority::High
        } else {
            Priority::Normal
        };
        if self.with_queue(shard, |queue, load| queue.try_start(priority, load)) {
            return Ok(Slot {
                quorum: Opaque::share(self),
                shard,
                priority,
            });
        }
        // Boxed, so that the future of each call stays small.
        match Box::pin(self.wait_in_queue(shard, priority)).await {
            Ok(slot) => Ok(slot),
            Err(Denied::Stopped) => Err(LockError::shutting_down(&request.key)),
            Err(Denied::Overloaded) => {
                telemetry::count_attempt(QuorumOutcome::Overloaded);
                Err(LockError::nodes_overloaded(&request.key))
            }
            Err(Denied::TimedOut) => {
                telemetry::count_attempt(QuorumOutcome::Failed);
                Err(self.timeout_error(request, shard))
            }
        }
    }

    /// Names the nodes that have kept an attempt from starting.
    fn timeout_error(&self, request: &AcquireRequest, shard: ShardId) -> LockError {
        let now = self.runtime.now();
        let failure = |node: &Arc<dyn Node>| {
            let is_in_time = |lag: Lag| lag.is_within_target(now, self.node_timeout);
            let is_behind = !node.lag(shard).is_some_and(is_in_time);
            let timeout = || is_behind.then(|| self.deadline().missed());
            node.known_failure(shard).or_else(timeout).map(Err)
        };
        let replies: Vec<_> = self.nodes.iter().map(failure).collect();
        refusal::error(self, request, Decision::NoQuorum, &replies)
    }

    /// Whether new calls for this key are currently rejected if they find no slot.
    pub(crate) fn is_overloaded(&self, key: &LockKey) -> bool {
        let shard = self.shard(&self.prefix, key.as_str());
        self.with_queue(shard, |queue, _| queue.window.is_overloaded())
    }

    /// Fails the waiting attempts after the manager has stopped.
    pub(super) fn close_queues(&self) {
        let mut queues = self.admission.0.locked();
        let callers: Vec<_> = queues.values_mut().flat_map(Queue::take_all).collect();
        drop(queues);
        for caller in callers {
            // The caller may have just stopped waiting.
            let _ = caller.send(Err(Denied::Stopped));
        }
    }

    async fn wait_in_queue(
        self: &Arc<Self>,
        shard: ShardId,
        priority: Priority,
    ) -> Result<Slot, Denied> {
        let (caller, outcome) = oneshot::channel();
        let (position, had_checker) = self.with_queue(shard, |queue, load| {
            let had_checker = queue.next_check.is_some();
            queue.next_check.get_or_insert(load.now + CHECK_INTERVAL);
            (queue.join(priority, caller, load.now), had_checker)
        });
        let _place = Place {
            quorum: self,
            shard,
            priority,
            position,
        };
        if !had_checker {
            let checker = Checker {
                quorum: Opaque::share(self),
                shard,
                is_done: false,
            };
            self.runtime.spawn(checker.run());
        }
        // Check only after joining, or a concurrent stop could miss this attempt.
        if self.lifecycle.is_stopped() {
            return Err(Denied::Stopped);
        }
        // A slot may have become free since `try_start`.
        advance(&Opaque::share(self), shard, |_| {});
        outcome.await.unwrap_or(Err(Denied::Stopped))
    }

    /// A Cluster is always a manager's only node, so the first node determines the shard.
    fn shard(&self, prefix: &str, key: &str) -> ShardId {
        let first = self.nodes.first();
        first.map_or_else(ShardId::default, |node| node.shard(prefix, key))
    }

    /// Calls `act` with the shard's queue, after updating its window.
    fn with_queue<T>(&self, shard: ShardId, act: impl FnOnce(&mut Queue, &Load) -> T) -> T {
        let load = Load::of(self, shard);
        let mut queues = self.admission.0.locked();
        let queue = queues.entry(shard).or_insert_with(|| Queue::new(load.now));
        queue.observe(&load);
        act(queue, &load)
    }
}

/// Applies `change` to the shard's queue, and then starts or rejects the attempts whose wait is over.
fn advance(quorum: &Opaque<Quorum>, shard: ShardId, change: impl FnOnce(&mut Queue)) {
    let mut queues = quorum.admission.0.locked();
    let Some(queue) = queues.get_mut(&shard) else {
        return;
    };
    change(queue);
    if !queue.has_waiters() {
        return;
    }
    let load = Load::of(quorum, shard);
    queue.observe(&load);
    let ready = std::iter::from_fn(|| queue.take_next(&load));
    let ready: SmallVec<[_; 2]> = ready.take(MAX_BATCH).collect();
    // Unlock first, because a slot that no caller takes is dropped here.
    drop(queues);
    for (caller, outcome) in ready {
        let _ = caller.send(outcome.map(|priority| Slot {
            quorum: quorum.clone(),
            shard,
            priority,
        }));
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        advance(&self.quorum, self.shard, |queue| {
            queue.window.finish(self.priority);
        });
    }
}

/// An attempt's place in a queue. Dropping it removes the attempt, if it is still waiting.
struct Place<'a> {
    quorum: &'a Quorum,
    shard: ShardId,
    priority: Priority,
    position: Position,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut queues = self.quorum.admission.0.locked();
        let queue = queues.get_mut(&self.shard);
        let caller = queue.and_then(|queue| queue.leave(self.priority, self.position));
        drop(queues);
        drop(caller);
    }
}

/// The task that checks a queue periodically for as long as attempts are waiting in it.
struct Checker {
    quorum: Opaque<Quorum>,
    shard: ShardId,
    is_done: bool,
}

impl Checker {
    async fn run(mut self) {
        while !self.is_done {
            sleep(CHECK_INTERVAL).await;
            advance(&self.quorum, self.shard, |_| {});
            self.is_done = self.quorum.with_queue(self.shard, |queue, load| {
                queue.next_check = queue.has_waiters().then(|| load.now + CHECK_INTERVAL);
                queue.next_check.is_none()
            });
        }
    }
}

/// Lets the next waiting attempt start another task if this one's runtime has shut down.
impl Drop for Checker {
    fn drop(&mut self) {
        if !self.is_done {
            advance(&self.quorum, self.shard, |queue| queue.next_check = None);
        }
    }
}
