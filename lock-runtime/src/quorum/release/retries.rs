//! Retries a failed release until its nodes confirm it, for at most one TTL, after which the lock has expired anyway. A
//! release that stores a record is retried for longer.
//!
//! One task per node sends one [window](crate::quorum::window) at a time, so a node that is down costs little even if
//! many releases are queued for it.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

use super::ReleaseCollector;
use crate::node::ReplyTo;
use crate::quorum::capacity::MAX_LOCKS;
use crate::quorum::replies::Inbox;
use crate::quorum::{Quorum, window};
use crate::util::mutex::Locked;
use crate::util::time::Backoff;

/// The maximum number of retried releases that only deliver a record, because their lock is already released.
const MAX_RECORDS: usize = 1 << 10;

/// The minimum and maximum backoff between retries.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// How long a release with a record is retried, as a multiple of the lock's TTL.
const RECORD_RETRY_TTL_FACTOR: u32 = 4;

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
    retries: VecDeque<Arc<Retry>>,
    has_task: bool,
}

/// A release being retried, shared by the queues of the nodes that still need it. Dropping it ends the retry.
#[derive(Debug)]
struct Retry {
    release: Arc<Inbox<ReleaseCollector>>,
    expires: Instant,
    /// The number of nodes that have not confirmed the release.
    missing: AtomicUsize,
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
        let now = quorum.runtime.now();
        let retry = Arc::new(Retry {
            release: Arc::clone(release),
            expires: now.checked_add(time).unwrap_or(now),
            missing: AtomicUsize::new(nodes.len()),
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
            queue.retries.push_back(Arc::clone(&retry));
            let had_task = mem::replace(&mut queue.has_task, true);
            drop(queue);
            if !had_task {
                let task = Task {
                    quorum: Arc::clone(quorum),
                    node,
                    is_done: false,
                };
                quorum.runtime.spawn(task.run());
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

impl Drop for Retry {
    fn drop(&mut self) {
        let quorum = &self.release.collector.releasing.quorum;
        let room = self.room.unwrap_or(0) as usize;
        if !self.blocks_shutdown {
            return quorum.retries.records.add_permits(room);
        }
        quorum.retries.locks.add_permits(room);
        if *self.missing.get_mut() > 0 {
            quorum.counters.releases_abandoned.add();
            quorum.retries.abandon(quorum.runtime.now(), self.expires);
        }
        quorum.lifecycle.releases.leave();
    }
}

/// The task that drains one node's retry queue.
struct Task {
    quorum: Arc<Quorum>,
    node: usize,
    is_done: bool,
}

impl Task {
    async fn run(mut self) {
        let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        while !self.is_done {
            sleep(backoff.next()).await;
            let now = self.quorum.runtime.now();
            self.queue()
                .locked()
                .retries
                .retain(|retry| now < retry.expires);
            while self.send_window().await {
                backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
            }
            let mut queue = self.quorum.retries.nodes[self.node].locked();
            self.is_done = queue.retries.is_empty();
            if self.is_done {
                *queue = Queue::default();
            }
        }
    }

    /// Sends one window of releases, and requeues those that fail. Returns whether the node confirmed any.
    async fn send_window(&self) -> bool {
        let mut sent = Vec::new();
        let mut room = window(self.quorum.node_timeout);
        let now = self.quorum.runtime.now();
        while room > 0 {
            let Some(retry) = self.queue().locked().retries.pop_front() else {
                break;
            };
            if now < retry.expires {
                let ReleaseCollector {
                    releasing, weight, ..
                } = &retry.release.collector;
                if releasing.success.is_none() && !releasing.owner.sent_to.contains(self.node) {
                    // The node has executed an earlier copy, whose response arrived after the timeout.
                    self.confirm(&retry);
                    continue;
                }
                room = room.saturating_sub(*weight);
                let (reply, answer) = ReplyTo::future(self.node);
                self.quorum.nodes[self.node].send(&releasing.request(true), reply);
                sent.push((retry, answer));
            }
        }
        let mut has_confirmed = false;
        for (retry, answer) in sent {
            if let Ok(Ok(_)) = answer.await {
                self.confirm(&retry);
                has_confirmed = true;
            } else {
                self.queue().locked().retries.push_back(retry);
            }
        }
        has_confirmed
    }

    fn confirm(&self, retry: &Retry) {
        retry.missing.fetch_sub(1, Ordering::Relaxed);
        self.quorum.lifecycle.count_executed_release();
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
