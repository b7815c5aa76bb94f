//! Releases that wait for [admission](crate::quorum::admission) because the servers may be overloaded.
//!
//! The releases of long calls arrive well after their acquires, so limiting only the attempts would come too late.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use futures_util::future::join;
use tokio::time::{sleep, timeout};

use super::{ReleaseCollector, Releasing, Unsent};
use crate::key::LockKey;
use crate::node::{NodeError, ShardId};
use crate::quorum::admission::Priority;
use crate::quorum::replies::Inbox;
use crate::util::mutex::Locked;

pub(super) const REASON: &str = "the release was delayed, because the lock nodes are timing out";

/// Further releases go straight to the [backlog](super::backlog), which needs no task for each of them.
const MAX_RELEASES: usize = 1 << 14;

/// The hash of a release's key, and a unique sequence number.
type Position = (u64, u64);

#[derive(Debug, Default)]
pub(in crate::quorum) struct HeldBack {
    /// Stays locked while a release is sent, so that no request for its key can overtake it.
    releases: Mutex<BTreeMap<Position, Unsent>>,
    /// Lets an ordinary attempt skip the mutex.
    has_releases: AtomicBool,
    sequence: AtomicU64,
}

impl HeldBack {
    pub(super) fn add(&self, release: Unsent, shard: ShardId) {
        let mut releases = self.releases.locked();
        if releases.len() >= MAX_RELEASES {
            return release.send(None);
        }
        let inbox = Arc::clone(&release.inbox);
        let Releasing { quorum, key, .. } = &inbox.collector.releasing;
        let position = (key.digest(), self.sequence.fetch_add(1, SeqCst));
        releases.insert(position, release);
        self.has_releases.store(true, SeqCst);
        drop(releases);
        let task = Task {
            inbox: Arc::clone(&inbox),
            position,
        };
        quorum.context.runtime.spawn(task.run(shard));
    }

    /// Sends this key's releases immediately, so that a new request does not find this process's old lock.
    pub(in crate::quorum) fn send_now(&self, key: &LockKey) {
        while self.has_releases.load(SeqCst) {
            let positions = (key.digest(), 0)..=(key.digest(), u64::MAX);
            let first = self
                .releases
                .locked()
                .range(positions)
                .next()
                .map(|(at, _)| *at);
            match first {
                Some(position) => self.take(position, |release| release.send(None)),
                None => return,
            }
        }
    }

    /// Passes a release to `act`, unless it has already been taken.
    fn take(&self, position: Position, act: impl FnOnce(Unsent)) {
        let mut releases = self.releases.locked();
        if let Some(release) = releases.remove(&position) {
            act(release);
        }
        self.has_releases.store(!releases.is_empty(), SeqCst);
    }
}

/// The task that waits for one release's slot.
struct Task {
    inbox: Arc<Inbox<ReleaseCollector>>,
    position: Position,
}

impl Task {
    async fn run(self, shard: ShardId) {
        let Releasing { quorum, ttl, .. } = &self.inbox.collector.releasing;
        let send = async {
            let admitted = timeout(*ttl, quorum.wait_for_slot(shard, Priority::Release)).await;
            quorum
                .held_back
                .take(self.position, |release| match admitted {
                    Ok(slot) => release.send(slot.ok()),
                    Err(_) => discard(&release),
                });
        };
        // The call waits only as long as it would for a slow server. Its own runtime may have no timer.
        let end_wait = async {
            sleep(quorum.node_timeout).await;
            self.inbox.time_out();
        };
        join(send, end_wait).await;
    }
}

/// Sends the release if the runtime shuts down first.
impl Drop for Task {
    fn drop(&mut self) {
        let quorum = &self.inbox.collector.releasing.quorum;
        quorum
            .held_back
            .take(self.position, |release| release.send(None));
    }
}

/// Fails a release whose lock has expired, so that it is neither sent nor retried.
fn discard(Unsent { inbox, nodes }: &Unsent) {
    let Releasing { quorum, owner, .. } = &inbox.collector.releasing;
    for &node in nodes {
        owner.sent_to.clear(node);
        quorum
            .backlogs
            .fail(node, inbox, NodeError::not_asked(REASON));
    }
}
