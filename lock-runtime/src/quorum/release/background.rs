//! Tracks background releases, which no call waits for, until they are confirmed or abandoned.
//!
//! The table has a fixed size. If a key's bucket is occupied, the call waits for its release instead, which bounds the
//! number of background releases.
//!
//! The next request for a key follows its release on the same connection. However, a release may have to be resent, for
//! example if the server has not cached the script or the connection breaks. A call that finds the lock busy therefore
//! completes the pending release and retries.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{Release, ReleaseCollector};
use crate::key::LockKey;
use crate::node::ReplyTo;
use crate::quorum::replies::{Collector, Inbox};
use crate::util::mutex::Locked;

const MAX_RELEASES: u16 = 4096;

type ReleaseBucket = Mutex<Weak<Inbox<ReleaseCollector>>>;

/// The table of background releases, allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct Background(OnceLock<Box<[ReleaseBucket]>>);

impl Background {
    /// Moves an unfinished release to the background if its key's bucket is free.
    pub(in crate::quorum) fn add(&self, release: &Release) {
        let buckets = self.0.get_or_init(|| {
            (0..MAX_RELEASES)
                .map(|_| ReleaseBucket::default())
                .collect()
        });
        let mut bucket = bucket(buckets, release.key()).locked();
        // A release that has already failed stays in the foreground, so that its call reports the failure.
        if !release.0.is_decided() && bucket.upgrade().is_none_or(|earlier| has_ended(&earlier)) {
            release
                .0
                .collector
                .is_in_background
                .store(true, Ordering::Release);
            *bucket = Arc::downgrade(&release.0);
        }
    }

    /// Returns this key's background release, if it is still unconfirmed.
    pub(crate) fn pending(&self, key: &LockKey) -> Option<PendingRelease> {
        let inbox = bucket(self.0.get()?, key).locked().upgrade()?;
        (inbox.collector.releasing.key == *key && !has_ended(&inbox))
            .then_some(PendingRelease(inbox))
    }
}

fn bucket<'a>(buckets: &'a [ReleaseBucket], key: &LockKey) -> &'a ReleaseBucket {
    let index = key.digest() % u64::from(MAX_RELEASES);
    &buckets[usize::try_from(index).unwrap_or_default()]
}

fn has_ended(inbox: &Inbox<ReleaseCollector>) -> bool {
    inbox.read(|replies| inbox.collector.is_enough(replies))
}

/// A background release that was still unconfirmed when a new attempt for its key began.
#[derive(Debug)]
pub(crate) struct PendingRelease(Arc<Inbox<ReleaseCollector>>);

impl PendingRelease {
    /// Waits for the release's outcome, then resends it to the nodes that failed. Each request is bounded by its timeout.
    pub(crate) async fn complete(self) {
        // Poll, because several callers may be waiting here and an inbox wakes only one.
        while !self.0.is_decided() {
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
