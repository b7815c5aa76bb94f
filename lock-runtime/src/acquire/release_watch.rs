//! Decides when to retry a busy lock: after its release, when its lease expires, and periodically in case a
//! notification is lost.

use std::future::pending;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::crowd::Crowd;
use crate::key::LockKey;
use crate::node::{Holder, WaiterId, Watch};
use crate::quorum::{Quorum, Vacancies};
use crate::util::time::{Backoff, between};

/// The minimum and maximum backoff between attempts while no release is being watched, for example during an outage or
/// if the node sends no notifications.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));

/// The minimum and maximum polling interval while watching for a release, or while far back among many waiters. A
/// watcher still polls because a notification can be lost.
const WATCHED_POLL_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(125), Duration::from_millis(250));

/// How long other processes wait after a release, so that the longest-waiting process can try first. The process that
/// has just released the lock waits even longer.
const OLDEST_WAITER_HEAD_START: Duration = Duration::from_millis(5);

/// The maximum number of consecutive immediate retries for a lock that appears free. The watched node may lack the key
/// for a reason other than a release, for example because it rejects writes.
const MAX_IMMEDIATE_RETRIES: u32 = 3;

/// What [`ReleaseWatch::start`] found out about the lock's holder.
pub(super) enum Observed {
    /// The holder on the watched node, or `None` if the lock is free there.
    Holder(Option<Holder>),
    /// No node was queried, or none responded.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct ReleaseWatch {
    /// The ID under which the call registers as a waiter. Set when it first watches the lock.
    waiter: Option<WaiterId>,
    /// Whether other processes are likely to request the lock at the same time, for example because it was just
    /// released.
    pub(super) expects_contention: bool,
    watches: Vec<Watch>,
    /// How long this call waits after a release, so that the longest-waiting process can try first.
    head_start: Duration,
    /// The earliest time at which polling or a notification may trigger the next attempt on a semaphore. `None` for a
    /// plain lock.
    not_before: Option<Instant>,
    /// When the holder's lease expires, if known.
    expires: Option<Instant>,
    /// Whether an immediate retry is allowed because the lock appears to have been released since the last attempt.
    is_free: bool,
    /// How many consecutive times the watched node reported no holder.
    times_free: u32,
    /// Set once the call registers as a waiter after an attempt that only a minority of the nodes granted. Another
    /// caller may then hold the lock even though it is free on the watched node.
    was_split: bool,
    backoff: Option<Backoff>,
    pub(super) crowd: Crowd,
}

impl ReleaseWatch {
    /// Starts watching a lock after a failed attempt, and returns the holder if a node was queried and responded.
    ///
    /// `had_votes` means that some nodes granted the attempt. The lock may then be free on the watched node while
    /// another caller holds it, and each attempt would wake all other waiting processes. Notifications are therefore
    /// ignored until the next attempt.
    ///
    /// A standby keeps watching however many processes wait, because its warnings rely on seeing the holder, and one
    /// success ends the wait of all replicas.
    pub(super) async fn start(
        &mut self,
        quorum: &Quorum,
        key: &LockKey,
        had_votes: bool,
        is_standby: bool,
    ) -> Observed {
        if self.crowd.polls_until().is_some() {
            return Observed::Unknown;
        }
        let now = Instant::now();
        let waiter = self.waiter.get_or_insert_with(|| quorum.new_waiter());
        let watched = quorum.watch(key, waiter, None).await;
        self.crowd.update(watched.as_ref().filter(|_| !is_standby));
        self.head_start = if watched.as_ref().is_some_and(|it| it.position.ahead > 0) {
            OLDEST_WAITER_HEAD_START
        } else {
            Duration::ZERO
        };
        let holder = watched.as_ref().map(|watched| &watched.holder);
        self.was_split |= had_votes;
        self.times_free = match holder {
            Some(None) => self.times_free.saturating_add(1),
            _ => 0,
        };
        self.is_free = !self.was_split && (1..=MAX_IMMEDIATE_RETRIES).contains(&self.times_free);
        let left = holder
            .and_then(Option::as_ref)
            .and_then(|holder| holder.remaining);
        self.expires = left.and_then(|left| now.checked_add(left));
        let (holder, watch) = watched.map(|it| (it.holder, it.watch)).unzip();
        let watch = watch
            .flatten()
            .filter(|_| !had_votes && self.times_free <= MAX_IMMEDIATE_RETRIES);
        self.watches = Vec::from_iter(watch);
        holder.map_or(Observed::Unknown, Observed::Holder)
    }

    /// Starts watching a semaphore's permits after a survey found none free. `found` is `None` if the attempt ended
    /// without such a survey.
    pub(super) fn watch_permits(
        &mut self,
        found: Option<Vacancies>,
        head_start: Duration,
        not_before: Instant,
    ) {
        let first_expiry = found.as_ref().and_then(|found| found.first_expiry);
        self.expires = first_expiry.and_then(|end| Instant::now().checked_add(end));
        self.watches = found.map_or_default(|found| found.watches);
        self.head_start = head_start;
        self.not_before = Some(not_before);
    }

    fn is_watching(&self) -> bool {
        !self.watches.is_empty()
    }

    /// Returns the remaining time of the holder's lease, if it is known and has not run out.
    pub(super) fn left(&self) -> Option<Duration> {
        let left = self.expires?.checked_duration_since(Instant::now());
        left.filter(|left| !left.is_zero())
    }

    /// Returns when to retry if no release notification arrives first.
    pub(super) fn next_attempt(&mut self) -> Instant {
        let now = Instant::now();
        let is_free = std::mem::take(&mut self.is_free);
        let registration = self.crowd.polls_until();
        if registration.is_some() {
            self.watches.clear();
        } else if is_free {
            return now;
        }
        let delay = if self.is_watching() || registration.is_some() {
            between(WATCHED_POLL_INTERVAL.0, WATCHED_POLL_INTERVAL.1)
        } else {
            self.backoff
                .get_or_insert(Backoff::new(POLL_INTERVAL.0, POLL_INTERVAL.1))
                .next()
        };
        let poll = now.checked_add(delay).unwrap_or(now);
        let poll = registration.map_or(poll, |at| at.min(poll));
        let again = match self.expires {
            // Redis reports an expiry only when it deletes the key, which can be many seconds late. Retry one
            // millisecond after the expiry instead, when the node treats the key as gone.
            Some(expires) if now < expires || self.not_before.is_some() => {
                let gone = expires.checked_add(Duration::from_millis(1));
                poll.min(gone.unwrap_or(expires))
            }
            _ => poll,
        };
        self.not_before
            .map_or(again, |not_before| again.max(not_before))
    }

    /// Waits until a watched key changes and any head start for other processes has passed. Never completes if nothing
    /// is watched.
    pub(super) async fn released(&mut self) {
        if !self.is_watching() {
            return pending().await;
        }
        select_all(self.watches.iter().map(|watch| Box::pin(watch.changed()))).await;
        // The recorded expiry does not apply to the next holder's lease.
        self.expires = None;
        let now = Instant::now();
        let again = self.not_before.unwrap_or(now).max(now + self.head_start);
        if now < again {
            sleep_until(again).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::context::Context;
    use crate::node::MemoryNode;
    use crate::node::watch::Watches;
    use crate::quorum::Fences;
    use crate::runtime::Runtime;

    /// No notification follows a release that happened between the failed attempt and the start of the watch.
    #[tokio::test(start_paused = true)]
    async fn a_release_before_the_watch_is_not_missed() {
        let quorum = Quorum::new(
            vec![Arc::new(MemoryNode::new())],
            Duration::from_secs(1),
            Fences::default(),
            Context::new("", crate::config::DEFAULT_MAX_TTL, Runtime::of_caller()),
        );
        let mut release = ReleaseWatch::default();
        release.start(&quorum, &"k".into(), false, false).await;
        assert_eq!(release.next_attempt(), Instant::now());
        assert!(release.next_attempt() > Instant::now(), "only once");
    }

    #[tokio::test(start_paused = true)]
    async fn the_process_that_has_waited_longest_asks_first() {
        for delay in [Duration::ZERO, OLDEST_WAITER_HEAD_START] {
            let watches: Arc<Watches> = Arc::default();
            let mut release = ReleaseWatch {
                watches: vec![watches.watch(&"k".into())],
                head_start: delay,
                ..ReleaseWatch::default()
            };
            assert!(release.released().now_or_never().is_none());
            watches.changed("k");
            let began = Instant::now();
            release.released().await;
            assert_eq!(began.elapsed(), delay);
        }
    }
}
