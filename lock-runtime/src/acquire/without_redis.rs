//! Calls with `redis = unused`, which never contact the nodes, because their database rows are their lock.
//!
//! They have a local queue of their own, so they never wait behind a call that is waiting for the nodes. No turn passes
//! between the two queues, so a grant that exists on no node cannot reach a call that needs Redis.
//!
//! The warning about a function that needs Redis on the same key detects only calls that meet on one manager, and no
//! semaphores.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::{Acquirer, Grants, WaitingCaller};
use crate::error::LockError;
use crate::key::{LockKey, PerKey};
use crate::local_queue::{Function, LocalQueue, NextTurn};
use crate::options::{Policy, RedisUse};
use crate::quorum::{Grant, NotAcquired, Quorum, longest_attempt};
use crate::telemetry::{CALL_LINES, log};
use crate::util::opaque::Opaque;

#[derive(Debug)]
pub(super) struct WithoutRedis {
    pub(super) queue: Opaque<Arc<LocalQueue>>,
    /// Whether a call has ever joined the queue. Until then, other calls skip its mutex.
    is_used: AtomicBool,
}

impl WithoutRedis {
    pub(super) fn new(quorum: &Quorum) -> Self {
        let queue = LocalQueue::new(longest_attempt(quorum.node_timeout));
        Self {
            queue: Opaque::new(Arc::new(queue)),
            is_used: AtomicBool::new(false),
        }
    }
}

impl Acquirer {
    /// Warns if a call with `redis = unused` and one that needs Redis both have a turn for `key`. Each call checks after
    /// it has recorded its own, so the later of the two finds the other.
    pub(super) fn warn_of_shared_key(&self, policy: &Policy<'_>, key: &LockKey) {
        let (name, unused) = if policy.lock.redis == RedisUse::Unused {
            match self.queue.function_with_turn(key) {
                Some(other) if !other.locks_rows => (other.name, policy.lock.name),
                _ => return,
            }
        } else if !policy.locks_rows && self.without_redis.is_used.load(Relaxed) {
            match self.without_redis.queue.function_with_turn(key) {
                Some(other) => (policy.lock.name, other.name),
                None => return,
            }
        } else {
            return;
        };

        if let Some(left_out) = CALL_LINES.may_log(name, "shares a key with unused") {
            log!(
                warn,
                name,
                payment = unused,
                left_out,
                "function needs Redis but shares a key with a payment that has `redis = unused`, so the two can overlap or deadlock; remove `redis = unused` from the payment"
            );
        }
    }
}

impl WaitingCaller<'_> {
    pub(super) fn function(&self) -> Function {
        Function {
            name: self.policy.lock.name,
            locks_rows: self.policy.locks_rows,
        }
    }

    /// Waits for the call's turns, and returns grants that exist on no node.
    pub(super) async fn without_redis(&self) -> Result<Grants, NotAcquired> {
        let quorum = &self.acquirer.quorum;
        self.acquirer.without_redis.is_used.store(true, Relaxed);

        let mut grants = Grants::new();
        for NextTurn { turn, .. } in self.wait_for_turns(PerKey::new()).await? {
            let grant = Grant::without_nodes(quorum, turn.key(), self.policy.lock.ttl).map_err(
                |error| {
                    let reason = format!("cannot create a random owner: {error}");
                    LockError::no_quorum(turn.key(), reason, Vec::new())
                },
            )?;
            grants.push((turn, grant));
        }

        // A shutdown waits for the grants that exist when it starts, so check for one only now.
        if !quorum.context.lifecycle.accepts(self.policy.lock.origin) {
            return Err(LockError::shutting_down(&self.policy.lock.key).into());
        }
        Ok(grants)
    }
}
