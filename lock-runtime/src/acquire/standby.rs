//! Implements the waits between the calls that `repeat` and `lead` make. A standby, which waits here to take over a
//! busy lock, has no call in progress, so the metrics do not count it as waiting.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::Acquirer;
use crate::context::Origin;
use crate::error::LockError;
use crate::options::Policy;
use crate::util::time::between;

/// The minimum and maximum polling interval if the node does not send release notifications.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(200));

/// The longest polling interval if the node sends release notifications. A notification can be lost, and Redis sends
/// none for a release by the same manager.
const WATCHED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time allowed for a standby in another process to take over a released lock. It exceeds the polling interval of a
/// standby without notifications.
pub(crate) const TAKEOVER_TIME: Duration = Duration::from_millis(300);

impl Acquirer {
    /// Waits until the future completes or a shutdown starts. The future may use tokio timers. This method always
    /// yields, because it is called in loops.
    pub(crate) async fn idle(&self, until: impl Future<Output = ()>) -> Result<(), LockError> {
        yield_now().await;
        let shutdown = pin!(self.context.lifecycle.wait_until_closed(Origin::New));
        let until = pin!(until);
        let first = pin!(select(shutdown, until));
        let ended = self.context.runtime.run(first).await;
        let no_timer = || LockError::no_manager("the runtime of the lock manager has no timer");
        ended.map(drop).ok_or_else(no_timer)
    }

    /// Waits until a busy lock may have become free, by watching one node without requesting the lock. If a majority
    /// has a pause, it only sleeps.
    pub(crate) async fn until_free(&self, policy: &Policy<'_>) {
        let (context, key) = (&self.context, &policy.lock.key);
        let waiter = self.quorum.new_waiter();
        // Poll several times per TTL, because a crashed holder is detected by seeing its lock approach expiry.
        let longest = WATCHED_POLL_INTERVAL
            .min(policy.lock.ttl / 4)
            .max(POLL_INTERVAL.0);
        let mut has_waited = false;
        let mut node = None;
        loop {
            let sent_at = context.now();
            let Some(watched) = self.quorum.watch(key, &waiter, node).await else {
                break;
            };
            let is_paused = watched
                .holder
                .as_ref()
                .is_some_and(|it| it.owner.is_pause());
            if is_paused || watched.holder.is_none() && !has_waited && node.is_none() {
                // The holder's key may be missing on this node until the next renewal, or a pause may be left on it. So
                // watch a node that has the key. Otherwise, each attempt would wake all other standbys.
                match self.quorum.node_of_holder(key).await {
                    Some((_, holder)) if holder.owner.is_pause() => {
                        // `resume` frees no key sooner than `max_ttl`.
                        let left = holder.remaining.unwrap_or(Duration::MAX);
                        return sleep(
                            left.clamp(POLL_INTERVAL.0, context.max_ttl.max(POLL_INTERVAL.0)),
                        )
                        .await;
                    }
                    Some((other, _)) if node.is_none() => {
                        node = Some(other);
                        continue;
                    }
                    _ if is_paused => return sleep(longest).await,
                    _ => {}
                }
            }
            self.holders
                .observe(context, policy, watched.holder.clone(), sent_at);
            let Some(holder) = watched.holder else { break };
            let Some(left) = holder.remaining.filter(|left| *left <= context.max_ttl) else {
                // A key that outlives `max_ttl` was probably written by another program, and the lock may be free on
                // the other nodes.
                return sleep(WATCHED_POLL_INTERVAL).await;
            };
            let gone = left.saturating_add(Duration::from_millis(1));
            match watched.watch {
                Some(watch) => drop(timeout(gone.min(longest), watch.changed()).await),
                None => sleep(gone.min(between(POLL_INTERVAL.0, POLL_INTERVAL.1))).await,
            }
            has_waited = true;
        }
        if !has_waited {
            // The lock may stay busy without a visible holder, for example after a split vote.
            sleep(between(POLL_INTERVAL.0, POLL_INTERVAL.1)).await;
        }
    }
}
