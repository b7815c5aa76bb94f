//! When to ask again for a busy lock: after its release, at the end of its lease, and sometimes without a reason.

use std::future::pending;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::crowd::Crowd;
use crate::key::LockKey;
use crate::node::{Holder, WaiterId, Watch};
use crate::quorum::{Quorum, Vacancies};
use crate::util::time::{Backoff, between};

/// The pause between two attempts if no node reports the release.
const POLL: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));

/// The pause between two attempts if a node reports the release. A report may be lost.
const WATCHED_POLL: (Duration, Duration) = (Duration::from_millis(125), Duration::from_millis(250));

/// After a release, the process that has waited longest asks first, and the others after this time. A process that has
/// just had the lock waits even longer.
const AFTER_THE_NEXT: Duration = Duration::from_millis(5);

/// How often in a row a lock that looks free is requested without a pause. The watched node may be free for another
/// reason than a release, for example because it refuses writes.
const AT_ONCE: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct ReleaseWatch {
    /// Set when the first attempt has failed.
    waiter: Option<WaiterId>,
    /// Other processes may ask at the same moment, because the lock was just released.
    pub(super) others_ask: bool,
    watches: Vec<Watch>,
    /// How long it lets the process that has waited longest go first.
    head_start: Duration,
    /// No attempt is made before this time.
    soonest: Option<Instant>,
    /// When the holder's lease ends, as far as is known.
    expires: Option<Instant>,
    /// The lock was released after the last attempt.
    is_free: bool,
    /// How often in a row the watched node had no holder.
    times_free: u32,
    /// An attempt had some votes, but not enough. Another caller may have the lock although the first node is free.
    was_split: bool,
    polls: Option<Backoff>,
    pub(super) crowd: Crowd,
}

impl ReleaseWatch {
    /// Watches a lock after an attempt that failed. `had_votes`: some nodes had granted the lock. Then the first node
    /// may be free while another caller holds the lock, and each attempt would wake all other waiting processes. So
    /// reports are ignored until the next attempt. Returns the holder, if a node was asked and has answered.
    ///
    /// A job always watches, because its warnings rely on seeing the holder, and one success ends the wait of all replicas.
    pub(super) async fn start(
        &mut self,
        quorum: &Quorum,
        key: &LockKey,
        had_votes: bool,
        is_job: bool,
    ) -> Result<Option<Holder>, ()> {
        if self.crowd.polls_until().is_some() {
            return Err(());
        }
        let now = Instant::now();
        let waiter = self.waiter.get_or_insert_with(|| quorum.new_waiter());
        let watched = quorum.watch(key, waiter, None).await;
        self.crowd.update(watched.as_ref().filter(|_| !is_job));
        self.head_start = AFTER_THE_NEXT
            * watched
                .as_ref()
                .is_some_and(|it| it.position.ahead > 0)
                .into();
        let holder = watched.as_ref().map(|watched| &watched.holder);
        self.was_split |= had_votes;
        self.times_free = match holder {
            Some(None) => self.times_free.saturating_add(1),
            _ => 0,
        };
        self.is_free = !self.was_split && (1..=AT_ONCE).contains(&self.times_free);
        let left = holder
            .and_then(Option::as_ref)
            .and_then(|holder| holder.remaining);
        self.expires = left.and_then(|left| now.checked_add(left));
        let (holder, watch) = watched.map(|it| (it.holder, it.watch)).unzip();
        let watch = watch
            .flatten()
            .filter(|_| !had_votes && self.times_free <= AT_ONCE);
        self.watches = Vec::from_iter(watch);
        holder.ok_or(())
    }

    /// Watches the permits of a lock after a survey that has found none. `None`: the survey has failed.
    pub(super) fn watch_permits(
        &mut self,
        found: Option<Vacancies>,
        head_start: Duration,
        soonest: Instant,
    ) {
        let first_end = found.as_ref().and_then(|found| found.first_end);
        self.expires = first_end.and_then(|end| Instant::now().checked_add(end));
        self.watches = found.map(|found| found.watches).unwrap_or_default();
        (self.head_start, self.soonest) = (head_start, Some(soonest));
    }

    fn is_watching(&self) -> bool {
        !self.watches.is_empty()
    }

    /// How long the holder's lease lasts, as far as is known.
    pub(super) fn left(&self) -> Option<Duration> {
        let left = self.expires?.checked_duration_since(Instant::now());
        left.filter(|left| !left.is_zero())
    }

    /// When to ask again if no release is reported.
    pub(super) fn next_attempt(&mut self) -> Instant {
        let now = Instant::now();
        let (is_free, registration) = (std::mem::take(&mut self.is_free), self.crowd.polls_until());
        if registration.is_some() {
            self.watches.clear();
        } else if is_free {
            return now;
        }
        let pause = if self.is_watching() || registration.is_some() {
            between(WATCHED_POLL.0, WATCHED_POLL.1)
        } else {
            self.polls
                .get_or_insert(Backoff::new(POLL.0, POLL.1))
                .next()
        };
        let poll = now.checked_add(pause).unwrap_or(now);
        let poll = registration.map_or(poll, |at| at.min(poll));
        let again = match self.expires {
            // A server reports an expiry when it deletes the key, which may take many seconds. A node forgets a key in
            // the millisecond after its end.
            Some(expires) if now < expires || self.soonest.is_some() => {
                let gone = expires.checked_add(Duration::from_millis(1));
                poll.min(gone.unwrap_or(expires))
            }
            _ => poll,
        };
        self.soonest.map_or(again, |soonest| again.max(soonest))
    }

    /// Waits for a release, if a node reports it.
    pub(super) async fn released(&mut self) {
        if !self.is_watching() {
            return pending().await;
        }
        select_all(self.watches.iter().map(|watch| Box::pin(watch.changed()))).await;
        // The next holder has another lease.
        self.expires = None;
        let now = Instant::now();
        let again = self.soonest.unwrap_or(now).max(now + self.head_start);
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
    use crate::node::watch::Watches;

    #[tokio::test(start_paused = true)]
    async fn the_process_that_has_waited_longest_asks_first() {
        for pause in [Duration::ZERO, AFTER_THE_NEXT] {
            let watches: Arc<Watches> = Arc::default();
            let mut release = ReleaseWatch {
                watches: vec![watches.watch(&"k".into())],
                head_start: pause,
                ..ReleaseWatch::default()
            };
            assert!(release.released().now_or_never().is_none());
            watches.changed("k");
            let began = Instant::now();
            release.released().await;
            assert_eq!(began.elapsed(), pause);
        }
    }
}
