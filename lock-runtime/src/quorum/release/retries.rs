//! Retries a failed release until its nodes confirm it, for at most one TTL, after which the lock has expired anyway. A
//! release that stores a record is retried for longer.
//!
//! One task per node sends a batch of up to [`max_in_flight`] at a time, so a node that is down costs little even if
//! many releases are queued for it. While admission control limits the requests, it starts with a small batch, which
//! doubles as long as the node confirms all of it. Results go first. Jobs' records are never limited, and neither is one
//! copy of an unconfirmed result whose lock is close to expiry.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::sleep;

use super::{ReleaseCollector, is_confirmed};
use crate::node::{Answer, Lag, NodeError, ReplyTo};
use crate::quorum::capacity::MAX_LOCKS;
use crate::quorum::replies::Inbox;
use crate::quorum::{Quorum, max_in_flight};
use crate::util::mutex::Locked;
use crate::util::time::Backoff;

/// The maximum number of retried releases that only deliver a record, because their lock is already released.
const MAX_RECORDS: usize = 1 << 10;

/// The first batch for limited releases, if the servers are timing out.
const MIN_LIMIT: usize = 2;

/// The minimum and maximum backoff between retries.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// How long a release with a record is retried, as a multiple of the lock's TTL.
const RECORD_RETRY_TTL_FACTOR: u32 = 4;

type Response = oneshot::Receiver<Result<Answer, NodeError>>;

#[derive(Debug)]
pub(in crate::quorum) struct Retries {
    nodes: Vec<Mutex<Queue>>,
    /// Limits the total weight of the retried releases. Beyond the limit, locks are left to expire.
    locks: Semaphore,
    /// A separate limit for retries that only deliver a record, so that they cannot crowd out lock releases.
    records: Semaphore,
    /// How many releases were abandoned before their retry deadlines, and a time by which their locks have expired.
    abandoned: Mutex<Option<(usize, Instant)>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The releases that are never limited.
    unlimited: VecDeque<Arc<Retry>>,
    results: VecDeque<Arc<Retry>>,
    plain: VecDeque<Arc<Retry>>,
    has_task: bool,
}

impl Queue {
    fn push(&mut self, retry: Arc<Retry>) {
        match &retry.release.collector.releasing.success {
            Some(success) if success.value.result().is_some() => self.results.push_back(retry),
            Some(_) => self.unlimited.push_back(retry),
            None => self.plain.push_back(retry),
        }
    }

    fn remove_expired(&mut self, now: Instant) {
        for retries in [&mut self.unlimited, &mut self.results, &mut self.plain] {
            retries.retain(|retry| now < retry.expires);
        }
    }

    fn is_empty(&self) -> bool {
        self.unlimited.is_empty() && self.results.is_empty() && self.plain.is_empty()
    }
}

/// A release being retried, shared by the queues of the nodes that still need it. Dropping it ends the retry.
#[derive(Debug)]
struct Retry {
    release: Arc<Inbox<ReleaseCollector>>,
    expires: Instant,
    /// The number of nodes that have not confirmed the release.
    missing: AtomicUsize,
    /// A bit set of the nodes that have been sent their urgent copy.
    urgent_copies: AtomicU64,
    /// Whether a shutdown waits for this retry.
    blocks_shutdown: bool,
    /// The number of semaphore permits taken, or `None` if the limit was reached. Storing a tokio permit instead would
    /// make Clippy report `significant_drop_tightening` in every guarded function.
    room: Option<u32>,
}

impl Retries {
    pub(in crate::quorum) fn new(nodes: usize) -> Self {
        Self {
            nodes: (0..nodes).map(|_| Mutex::default()).collect(),
            locks: Semaphore::new(MAX_LOCKS),
            records: Semaphore::new(MAX_RECORDS),
            abandoned: Mutex::default(),
        }
    }

    pub(super) fn add(
        &self,
        release: &Arc<Inbox<ReleaseCollector>>,
        nodes: &[usize],
        blocks_shutdown: bool,
    ) {
        let ReleaseCollector {
            releasing, weight, ..
        } = &release.collector;
        let quorum = &releasing.quorum;
        let time = match releasing.success {
            Some(_) => releasing.ttl.saturating_mul(RECORD_RETRY_TTL_FACTOR),
            None => releasing.ttl,
        };
        let (limit, weight) = if blocks_shutdown {
            (&self.locks, u32::try_from(*weight).unwrap_or(u32::MAX))
        } else {
            (&self.records, 1)
        };
        let now = quorum.context.now();
        let retry = Arc::new(Retry {
            release: Arc::clone(release),
            expires: now.checked_add(time).unwrap_or(now),
            missing: AtomicUsize::new(nodes.len()),
            urgent_copies: AtomicU64::new(0),
            blocks_shutdown,
            room: limit
                .try_acquire_many(weight)
                .map(SemaphorePermit::forget)
                .is_ok()
                .then_some(weight),
        });
        if retry.room.is_none() {
            return;
        }
        for &node in nodes {
            let mut queue = self.nodes[node].locked();
            queue.push(Arc::clone(&retry));
            let had_task = mem::replace(&mut queue.has_task, true);
            drop(queue);
            if !had_task {
                let task = Task {
                    quorum: Arc::clone(quorum),
                    node,
                    limit: MIN_LIMIT,
                    is_done: false,
                };
                quorum.context.runtime.spawn(task.run());
            }
        }
    }

    /// Returns an upper bound on the number of locks that remain on a node because their releases were abandoned.
    pub(super) fn abandoned(&self, now: Instant) -> usize {
        let abandoned = self.abandoned.locked().filter(|(_, until)| now < *until);
        abandoned.map_or(0, |(count, _)| count)
    }

    #[cfg(test)]
    pub(in crate::quorum) fn leave_room_for(&self, releases: usize) {
        self.locks.forget_permits(MAX_LOCKS - releases);
    }

    fn abandon(&self, now: Instant, expires: Instant) {
        if now < expires {
            let mut abandoned = self.abandoned.locked();
            let before = abandoned.filter(|(_, until)| now < *until);
            let (count, until) = before.unwrap_or((0, now));
            *abandoned = Some((count.saturating_add(1), until.max(expires)));
        }
    }
}

impl Retry {
    /// Whether the node has executed an earlier copy, whose response arrived after the timeout.
    fn was_executed(&self, node: usize) -> bool {
        let releasing = &self.release.collector.releasing;
        match releasing.success {
            Some(_) => self
                .release
                .read(|replies| matches!(replies[node], Some(Ok(Answer::Released { .. })))),
            None => !releasing.owner.sent_to.contains(node),
        }
    }

    /// Whether this is a holder's unconfirmed result that cannot wait any longer, and that the node could execute now.
    fn is_urgent(&self, node: usize, now: Instant) -> bool {
        let releasing = &self.release.collector.releasing;
        let quorum = &releasing.quorum;
        releasing
            .resend_by()
            .is_some_and(|resend_by| resend_by <= now || !quorum.context.lifecycle.is_open())
            && self.urgent_copies.load(Ordering::Relaxed) & (1 << node) == 0
            && !self.release.read(is_confirmed)
            && quorum.nodes[node].lag(quorum.shard("", &releasing.owner.key)) != Lag::Unavailable
    }
}

impl Drop for Retry {
    fn drop(&mut self) {
        let quorum = &self.release.collector.releasing.quorum;
        let room = self.room.unwrap_or(0) as usize;
        if !self.blocks_shutdown {
            return quorum.retries.records.add_permits(room);
        }
        quorum.retries.locks.add_permits(room);
        if *self.missing.get_mut() > 0 {
            quorum.context.counters.releases_abandoned.add();
            quorum.retries.abandon(quorum.context.now(), self.expires);
        }
        quorum.context.lifecycle.releases.leave();
    }
}

/// The task that drains one node's retry queue.
struct Task {
    quorum: Arc<Quorum>,
    node: usize,
    /// How many limited releases may be sent at a time while the servers are timing out.
    limit: usize,
    is_done: bool,
}

impl Task {
    async fn run(mut self) {
        let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        while !self.is_done {
            sleep(backoff.next()).await;
            let now = self.quorum.context.now();
            self.queue().locked().remove_expired(now);
            while self.send_batch().await {
                backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
            }
            let mut queue = self.quorum.retries.nodes[self.node].locked();
            self.is_done = queue.is_empty();
            if self.is_done {
                *queue = Queue::default();
            }
        }
    }

    /// Sends one batch of releases, and requeues those that fail. Returns whether the node confirmed any.
    async fn send_batch(&mut self) -> bool {
        self.exempt_urgent_results();
        let mut sent = self.send_from(|queue| queue.unlimited.pop_front(), usize::MAX);
        let results = self.send_from(|queue| queue.results.pop_front(), self.limit);
        let rest = self.limit.saturating_sub(results.len());
        sent.extend(results);
        sent.extend(self.send_from(|queue| queue.plain.pop_front(), rest));
        let count = sent.len();
        let mut confirmed = 0;
        for (retry, answer) in sent {
            if let Ok(Ok(_)) = answer.await {
                self.confirm(&retry);
                confirmed += 1;
            } else {
                self.queue().locked().push(retry);
            }
        }
        let next = if confirmed == count { 2 * count } else { 0 };
        self.limit = next.max(MIN_LIMIT);
        confirmed > 0
    }

    fn exempt_urgent_results(&self) {
        let now = self.quorum.context.now();
        let mut queue = self.queue().locked();
        let Queue {
            unlimited, results, ..
        } = &mut *queue;
        results.retain(|retry| {
            let is_urgent = retry.is_urgent(self.node, now);
            if is_urgent {
                unlimited.push_back(Arc::clone(retry));
            }
            !is_urgent
        });
    }

    /// Sends up to one batch from one of the queues, but stops at `limit` if the servers are timing out.
    fn send_from(
        &self,
        pop: fn(&mut Queue) -> Option<Arc<Retry>>,
        limit: usize,
    ) -> Vec<(Arc<Retry>, Response)> {
        let mut sent = Vec::new();
        let mut room = max_in_flight(self.quorum.node_timeout);
        let now = self.quorum.context.now();
        while room > 0 {
            let Some(retry) = pop(&mut self.queue().locked()) else {
                break;
            };
            if now < retry.expires {
                let ReleaseCollector {
                    releasing, weight, ..
                } = &retry.release.collector;
                if retry.was_executed(self.node) {
                    self.confirm(&retry);
                    continue;
                }
                room = room.saturating_sub(*weight);
                let (reply, answer) = ReplyTo::future(self.node);
                let request = if retry.is_urgent(self.node, now) {
                    retry
                        .urgent_copies
                        .fetch_or(1 << self.node, Ordering::Relaxed);
                    releasing.urgent_copy(self.node)
                } else {
                    releasing.request(true)
                };
                self.quorum.nodes[self.node].send(&request, reply);
                sent.push((Arc::clone(&retry), answer));
                if sent.len() >= limit && self.quorum.is_congested(self.node, &releasing.owner.key)
                {
                    break;
                }
            }
        }
        sent
    }

    fn confirm(&self, retry: &Retry) {
        retry.missing.fetch_sub(1, Ordering::Relaxed);
        self.quorum.context.lifecycle.count_executed_release();
    }

    fn queue(&self) -> &Mutex<Queue> {
        &self.quorum.retries.nodes[self.node]
    }
}

/// Abandons the queued releases if the runtime shuts down before the task has finished.
impl Drop for Task {
    fn drop(&mut self) {
        if !self.is_done {
            *self.queue().locked() = Queue::default();
        }
    }
}
