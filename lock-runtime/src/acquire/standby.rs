//! Waits between the calls of `repeat` and `lead`. A standby is no call, so the metrics do not count it as waiting.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::Acquirer;
use crate::error::LockError;
use crate::options::LockOptions;
use crate::quorum::Origin;
use crate::util::time::between;

/// The pause between two looks if the node does not report a release.
const POLL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(200));

/// How often a standby looks at the lock if a node reports its release. A report may be lost, and Redis sends none
/// for a release by the same manager.
const WATCHED_POLL: Duration = Duration::from_secs(1);

/// A standby has taken over a released lock after this time, even if it polls.
pub(crate) const TAKEOVER: Duration = Duration::from_millis(300);

impl Acquirer {
    /// Waits for the future, which may use timers, or until a shutdown begins. It always yields, because loops call it.
    pub(crate) async fn pause(&self, until: impl Future<Output = ()>) -> Result<(), LockError> {
        yield_now().await;
        let shutdown = pin!(self.quorum.lifecycle.refuses(Origin::New));
        let until = pin!(until);
        let paused = self.quorum.runtime.run(pin!(select(shutdown, until))).await;
        paused.map(drop).ok_or_else(|| LockError::NotConfigured {
            reason: "the runtime of the lock manager has no timer".into(),
        })
    }

    /// Returns when a lock that was busy may be free. It watches one node, and takes no lock.
    pub(crate) async fn until_free(&self, options: &LockOptions) {
        let (key, waiter) = (options.first_key(), self.quorum.new_waiter());
        // It has to see a lock fade to know that its holder has crashed.
        let longest = WATCHED_POLL.min(options.ttl / 4).max(POLL.0);
        let (mut has_waited, mut node) = (false, None);
        loop {
            let asked = self.quorum.runtime.now();
            let Some(watched) = self.quorum.watch(&key, &waiter, node).await else {
                break;
            };
            if watched.holder.is_none() && !has_waited && node.is_none() {
                // The holder may lack this node until its next renewal. Each attempt would then lock and release the
                // node, and wake all other standbys.
                node = self.quorum.node_of_holder(&key).await;
                if node.is_some() {
                    continue;
                }
            }
            self.holders
                .observe(&self.quorum, options, watched.holder.clone(), asked);
            let Some(holder) = watched.holder else { break };
            let Some(left) = holder.remaining.filter(|left| *left <= self.max_ttl) else {
                // Another program has written this key. The other nodes may be free.
                return sleep(WATCHED_POLL).await;
            };
            let gone = left.saturating_add(Duration::from_millis(1));
            match watched.watch {
                Some(watch) => drop(timeout(gone.min(longest), watch.changed()).await),
                None => sleep(gone.min(between(POLL.0, POLL.1))).await,
            }
            has_waited = true;
        }
        if !has_waited {
            // The lock may stay busy without a visible holder, for example after a split vote.
            sleep(between(POLL.0, POLL.1)).await;
        }
    }
}
