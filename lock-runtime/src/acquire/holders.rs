//! Tracks the holder of a job's or leader's lock while this replica waits, and warns if that holder is stuck or has
//! crashed.
//!
//! A crash leaves nothing in Redis, so only a replica that watched the lock expire can report it.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::key::LockKey;
use crate::node::{Holder, LockOwner};
use crate::options::LockOptions;
use crate::quorum::{CatchUpWindow, Quorum, Schedule};
use crate::telemetry::{CALL_LINES, STUCK_LINES, log};
use crate::util::mutex::Locked;

const MAX_KEYS: usize = 4096;

/// The maximum age of an observation that can still indicate a crash. A waiter polls at least once a second, and after
/// a longer gap than this it may have missed renewals and a release.
const MAX_OBSERVATION_AGE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Holders {
    seen: Mutex<HashMap<LockKey, Observation>>,
    /// Whether `seen` has any entries. It lets calls skip the mutex in a process that is not on standby.
    has_keys: AtomicBool,
}

#[derive(Debug)]
struct Observation {
    owner: LockOwner,
    first_seen: Instant,
    last_seen: Instant,
    /// For a `cron` job, the window that was current when this holder was first seen.
    window: Option<CatchUpWindow>,
    /// When the lock expires. Set only if its holder appears to have stopped renewing it.
    expires: Option<Instant>,
}

impl Holders {
    /// Records the holder that a node reported, and warns if it seems stuck. `sent_at` is when the request was sent.
    pub(super) fn observe(
        &self,
        quorum: &Quorum,
        options: &LockOptions,
        holder: Option<Holder>,
        sent_at: Instant,
    ) {
        let key = options.first_key();
        let now = quorum.context.runtime.now();
        let earlier = self.take(&key);
        let seen = match (holder, earlier) {
            (Some(holder), earlier) => {
                let seen = Observation::new(quorum, options, holder, sent_at).continuing(earlier);
                let seems_dead = options.extend && seen.expires.is_some();
                if !seems_dead && !seen.has_expired(now) {
                    seen.warn_if_stuck(quorum, options);
                }
                seen
            }
            // A lock that disappears before its expiry was released.
            (None, Some(seen)) => Observation {
                expires: seen.expires.filter(|expires| *expires <= now),
                ..seen
            },
            (None, None) => return,
        };
        let mut all = self.seen.locked();
        if all.len() >= MAX_KEYS {
            all.clear();
        }
        all.insert(key, seen);
        self.has_keys.store(true, Ordering::Relaxed);
    }

    /// Forgets the holder once a call has acquired the lock (`runs`) or found the work done, and returns it if it was
    /// seen recently. Logs a warning if the call takes over a lock that expired without a release.
    pub(super) fn end_wait(
        &self,
        quorum: &Quorum,
        options: &LockOptions,
        runs: bool,
    ) -> Option<LockOwner> {
        if !self.has_keys.load(Ordering::Relaxed) {
            return None;
        }
        let name = options.name;
        let is_recent =
            |seen: &Observation| quorum.context.runtime.since(seen.last_seen) < MAX_OBSERVATION_AGE;
        let seen = self.take(&options.first_key()).filter(is_recent)?;
        if runs
            && seen.has_expired(quorum.context.runtime.now())
            && let Some(left_out) = CALL_LINES.may_log(name, "holder expired")
        {
            log!(warn,
                name,
                holder = %seen.owner,
                left_out,
                "taking over a lock that expired without a release; its holder may have crashed during this work"
            );
        }
        Some(seen.owner)
    }

    /// Discards the expected expiry when a call gives up waiting, because this process will not see whether the lock is
    /// released or expires.
    pub(super) fn stop_watching(&self, options: &LockOptions) {
        if self.has_keys.load(Ordering::Relaxed)
            && let Some(seen) = self.seen.locked().get_mut(&options.first_key())
        {
            seen.expires = None;
        }
    }

    fn take(&self, key: &LockKey) -> Option<Observation> {
        let mut all = self.seen.locked();
        let seen = all.remove(key);
        self.has_keys.store(!all.is_empty(), Ordering::Relaxed);
        seen
    }
}

impl Observation {
    fn new(quorum: &Quorum, options: &LockOptions, holder: Holder, sent_at: Instant) -> Self {
        // A live holder renews with two thirds of the TTL left.
        let is_near_expiry = |left: &Duration| *left < options.ttl / 2;
        let now = quorum.context.wall_clock.now();
        Self {
            owner: holder.owner,
            first_seen: quorum.context.runtime.now(),
            last_seen: quorum.context.runtime.now(),
            window: options.timetable().and_then(|it| it.at(now)),
            expires: holder
                .remaining
                .filter(is_near_expiry)
                .and_then(|left| sent_at.checked_add(left)),
        }
    }

    fn continuing(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if earlier.owner == self.owner => Self {
                expires: self.expires,
                last_seen: self.last_seen,
                ..earlier
            },
            _ => self,
        }
    }

    fn has_expired(&self, now: Instant) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    fn warn_if_stuck(&self, quorum: &Quorum, options: &LockOptions) {
        let name = options.name;
        let elapsed = quorum.context.runtime.since(self.first_seen);
        // The holder may have waited for its database before it started.
        let run_time =
            elapsed.saturating_sub(options.database_timeout() * options.has_transaction().into());
        let is_overdue = match (options.schedule.and_then(Schedule::period), self.window) {
            (Some(period), _) => run_time > period,
            (_, Some(window)) => {
                run_time > window.period() && window.next < quorum.context.wall_clock.now()
            }
            _ => false,
        };
        if is_overdue
            && options.max_hold.is_none()
            && let Some(left_out) = STUCK_LINES.may_log(name, "other holder")
        {
            log!(warn,
                name,
                holder = %self.owner,
                ?elapsed,
                left_out,
                "job is still locked by the same holder although its next run is due; set max_hold to cancel a run that hangs"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LockManager;

    #[tokio::test(start_paused = true)]
    async fn the_observed_holders_have_a_bound() {
        let (locks, holders) = (LockManager::in_memory(), Holders::default());
        let quorum = &locks.inner.quorum;
        for key in 0..=MAX_KEYS {
            let holder = Holder {
                owner: LockOwner((*b"a rival").into()),
                remaining: None,
            };
            let options = &locks.lock(key).options;
            holders.observe(quorum, options, Some(holder), quorum.context.runtime.now());
        }
        assert!((1..=MAX_KEYS).contains(&holders.seen.locked().len()));
    }
}
