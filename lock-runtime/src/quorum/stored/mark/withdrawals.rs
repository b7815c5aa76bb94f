//! Retries the deletion of an in-doubt marker until every node has confirmed it or the marker has expired, because a
//! single remaining marker can cause `InDoubt`.
//!
//! One task per node sends the retries. A node that is down gets only one retry per backoff interval, however many
//! markers are queued for it. These tasks do not keep the manager alive.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::future::{join_all, select};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::Marks;
use crate::context::Origin;
use crate::key::LockKey;
use crate::node::{Action, NodeCommand, Ownership, ReplyTo};
use crate::quorum::{Quorum, max_in_flight};
use crate::util::mutex::Locked;
use crate::util::time::Backoff;

/// The maximum number of withdrawals queued for one node. Any further withdrawal is sent once and not retried.
const MAX_WITHDRAWALS: usize = 1 << 14;

/// The maximum number of queued withdrawals that a call resends to a node before storing its own marker. The oldest are
/// enough, because a node that has a marker rejects later ones.
const MAX_PER_KEY: usize = 16;

/// The minimum and maximum backoff between retries.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// A withdrawal's position in the queue: the hash of its key, and the marker's fencing token.
type Position = (u64, u64);

#[derive(Debug)]
pub(in crate::quorum) struct Withdrawals(Vec<Arc<Mutex<Queue>>>);

#[derive(Debug, Default)]
struct Queue {
    marks: BTreeMap<Position, Arc<Withdrawal>>,
    /// Shows whether the retry task, which holds the strong reference, is alive. A task that was dropped with its
    /// runtime can thus be replaced.
    task: Weak<()>,
}

#[derive(Debug)]
struct Withdrawal {
    position: Position,
    owner: Arc<Ownership>,
    expires: Instant,
    /// Signals, by being dropped, that the withdrawal has left all queues.
    _waiting: oneshot::Sender<()>,
}

impl Marks {
    /// Withdraws this holder's marker in the background. For up to one lock TTL, the withdrawal keeps the manager
    /// alive, and a shutdown waits for it as it does for a held lock.
    pub(super) fn withdraw_in_background(self, life: Duration) {
        let quorum = Arc::clone(&self.quorum);
        // In a forked process, a mutex may be locked forever.
        if quorum.context.runtime.was_forked() {
            return;
        }
        let now = quorum.context.now();
        let (waiting, confirmed) = oneshot::channel();
        let mark = Arc::new(Withdrawal {
            position: (self.key.digest(), self.token),
            owner: self.owner,
            expires: now.checked_add(life).unwrap_or(now),
            _waiting: waiting,
        });
        let nodes = 0..quorum.nodes.len();
        let first = nodes.map(|node| {
            Withdrawals::add(&quorum, node, &mark);
            mark.send(&quorum, node)
        });
        let first = join_all(first);
        quorum.context.lifecycle.grants.enter();
        quorum.context.runtime.spawn(async move {
            let lifecycle = &self.quorum.context.lifecycle;
            let all = async {
                first.await;
                select(
                    confirmed,
                    pin!(lifecycle.wait_until_closed(Origin::Running)),
                )
                .await;
            };
            drop(timeout(self.ttl, all).await);
            lifecycle.grants.leave();
        });
    }
}

impl Withdrawals {
    pub(in crate::quorum) fn new(nodes: usize) -> Self {
        Self((0..nodes).map(|_| Arc::default()).collect())
    }

    /// Sends this key's queued withdrawals immediately, so that a retried call does not find this process's old marker.
    ///
    /// A reconnecting node can miss them and still receive the new marker. The call then fails with `InDoubt`, which is
    /// safe.
    pub(super) fn send_now(&self, quorum: &Quorum, key: &LockKey) {
        let hash = key.digest();
        for (node, queue) in self.0.iter().enumerate() {
            let marks: Vec<_> = {
                let queue = queue.locked();
                let marks = queue.marks.range((hash, 0)..=(hash, u64::MAX));
                marks
                    .take(MAX_PER_KEY)
                    .map(|(_, mark)| Arc::clone(mark))
                    .collect()
            };
            for mark in marks {
                drop(mark.send(quorum, node));
            }
        }
    }

    fn add(quorum: &Arc<Quorum>, node: usize, mark: &Arc<Withdrawal>) {
        let mut queue = quorum.withdrawals.0[node].locked();
        if queue.marks.len() < MAX_WITHDRAWALS {
            queue.marks.insert(mark.position, Arc::clone(mark));
        }
        if queue.task.strong_count() == 0 {
            let task = Arc::new(());
            queue.task = Arc::downgrade(&task);
            drop(queue);
            quorum
                .context
                .runtime
                .spawn(retry_withdrawals(Arc::downgrade(quorum), node, task));
        }
    }
}

impl Withdrawal {
    /// Sends the deletion immediately. The future returns whether the node confirmed it and, if so, removes the
    /// withdrawal from that node's queue.
    fn send(&self, quorum: &Quorum, node: usize) -> impl Future<Output = bool> + use<> {
        let position @ (_, token) = self.position;
        let request = NodeCommand::new(
            &self.owner,
            Action::Unmark(token..=token),
            quorum.deadline(),
        );
        let (reply, answer) = ReplyTo::future(node);
        quorum.nodes[node].send(&request, reply);
        let queue = Arc::clone(&quorum.withdrawals.0[node]);
        async move {
            let is_confirmed = matches!(answer.await, Ok(Ok(_)));
            if is_confirmed {
                queue.locked().marks.remove(&position);
            }
            is_confirmed
        }
    }
}

/// Drains one node's queue. It visits the withdrawals round-robin, because a Cluster can fail for only some keys.
async fn retry_withdrawals(quorum: Weak<Quorum>, node: usize, _task: Arc<()>) {
    let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
    let mut last = Position::default();
    let mut is_responding = false;
    loop {
        if !is_responding {
            sleep(backoff.next()).await;
        }
        let sent = {
            let Some(quorum) = quorum.upgrade() else {
                return;
            };
            let now = quorum.context.now();
            let mut queue = quorum.withdrawals.0[node].locked();
            queue.marks.retain(|_, mark| now < mark.expires);
            if queue.marks.is_empty() {
                *queue = Queue::default();
                return;
            }
            let batch_size = if is_responding {
                max_in_flight(quorum.node_timeout)
            } else {
                1
            };
            let later = queue.marks.range((Excluded(last), Unbounded));
            let marks = later.chain(queue.marks.range(..=last)).take(batch_size);
            let marks: Vec<_> = marks.map(|(_, mark)| Arc::clone(mark)).collect();
            drop(queue);
            last = marks.last().map_or(last, |mark| mark.position);
            join_all(marks.iter().map(|mark| mark.send(&quorum, node)))
        };
        is_responding = sent.await.contains(&true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LockManager;

    #[tokio::test]
    async fn a_bounded_number_waits_for_each_node() {
        let quorum = Arc::clone(&LockManager::in_memory().inner.quorum);
        let owner = Ownership::new("k".into(), quorum.context.owner_tokens.fresh(None).unwrap());
        for token in 0..=MAX_WITHDRAWALS as u64 {
            let mark = Withdrawal {
                position: (0, token),
                owner: Arc::clone(&owner),
                expires: quorum.context.now(),
                _waiting: oneshot::channel().0,
            };
            Withdrawals::add(&quorum, 0, &Arc::new(mark));
        }
        assert_eq!(
            quorum.withdrawals.0[0].locked().marks.len(),
            MAX_WITHDRAWALS
        );
    }
}
