//! The releases that no function waits for, until they are confirmed or given up.
//!
//! The table has a fixed size. If the place of a key is taken, its function waits for the release. So releases cannot fall behind
//! without a limit.
//!
//! The next request for a key follows its release on the same connection. But a server can need the release twice, for example if
//! it does not know the script, or if the connection breaks. So a call that finds the lock busy completes that release, and asks again.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{Release, Started};
use crate::key::LockKey;
use crate::node::ReplyTo;
use crate::quorum::replies::{Collector, Inbox};
use crate::util::mutex::Locked;

const MAX_RELEASES: u16 = 4096;

type Slot = Mutex<Weak<Inbox<Started>>>;

/// The table exists from the first such release on.
#[derive(Debug, Default)]
pub(crate) struct Background(OnceLock<Box<[Slot]>>);

impl Background {
    /// Keeps the release if there is a place for it.
    pub(in crate::quorum) fn add(&self, release: &Release) {
        self.0
            .get_or_init(|| (0..MAX_RELEASES).map(|_| Slot::default()).collect());
        let Some(slot) = self.slot(release.key()) else {
            return;
        };
        let mut slot = slot.locked();
        // If it has failed already, its function reports that.
        if !release.0.is_clear() && slot.upgrade().is_none_or(|earlier| is_settled(&earlier)) {
            release
                .0
                .collector
                .is_in_background
                .store(true, Ordering::Release);
            *slot = Arc::downgrade(&release.0);
        }
    }

    /// The release of this key that is still on its way.
    pub(crate) fn pending(&self, key: &LockKey) -> Option<PendingRelease> {
        let inbox = self.slot(key)?.locked().upgrade()?;
        (inbox.collector.releasing.key == *key && !is_settled(&inbox))
            .then_some(PendingRelease(inbox))
    }

    fn slot(&self, key: &LockKey) -> Option<&Slot> {
        let slots = self.0.get()?;
        slots.get(usize::try_from(key.digest() % u64::from(MAX_RELEASES)).ok()?)
    }
}

fn is_settled(inbox: &Inbox<Started>) -> bool {
    inbox.read(|replies| inbox.collector.is_enough(replies))
}

/// A release that was not confirmed when a call began to ask.
#[derive(Debug)]
pub(crate) struct PendingRelease(Arc<Inbox<Started>>);

impl PendingRelease {
    /// Waits for the answers, and sends the release again to the nodes that have failed. Each answers within its timeout.
    pub(crate) async fn complete(self) {
        // An inbox wakes only one caller.
        while !self.0.is_clear() {
            sleep(Duration::from_millis(1)).await;
        }
        let releasing = &self.0.collector.releasing;
        let nodes = releasing.quorum.nodes.iter().enumerate();
        let failed = nodes.filter(|(node, _)| {
            self.0
                .read(|replies| matches!(replies[*node], Some(Err(_))))
        });
        join_all(failed.map(|(position, node)| {
            let (reply, answer) = ReplyTo::future(position);
            node.send(&releasing.request(true), reply);
            answer
        }))
        .await;
    }
}
