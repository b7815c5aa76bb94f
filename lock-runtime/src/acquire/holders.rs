//! Tracks the holder of a job's or leader's lock while this replica waits, and warns if that holder is stuck or has
//! crashed.
//!
//! A crash leaves nothing in Redis, so only a replica that watched the lock expire can report it.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::context::Context;
use crate::key::LockKey;
use crate::node::{Holder, LockOwner};
use crate::options::{LockSettings, Policy};
use crate::schedule::CatchUpWindow;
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
        context: &Context,
        policy: &Policy<'_>,
        holder: Option<Holder>,
        sent_at: Instant,
    ) {
        let key = policy.lock.key.clone();
        let now = context.now();
        let earlier = self.take(&key);
        let seen = match (holder, earlier) {
            // A pause is neither stuck, nor has it crashed when it ends.
            (Some(holder), _) if holder.owner.is_pause() => return,
            (Some(holder), earlier) => {
                let seen = Observation::new(context, policy, holder, sent_at).continuing(earlier);
                let seems_dead = policy.lock.extend && seen.expires.is_some();
                if !seems_dead && !seen.has_expired(now) {
                    seen.warn_if_stuck(context, policy);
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
        context: &Context,
        lock: &LockSettings,
        runs: bool,
    ) -> Option<LockOwner> {
        if !self.has_keys.load(Ordering::Relaxed) {
            return None;
        }
        let name = lock.name;
        let is_recent = |seen: &Observation| context.since(seen.last_seen) < MAX_OBSERVATION_AGE;
        let seen = self.take(&lock.key).filter(is_recent)?;
        if runs
            && seen.has_expired(context.now())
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
    pub(super) fn stop_watching(&self, key: &LockKey) {
        if self.has_keys.load(Ordering::Relaxed)
            && let Some(seen) = self.seen.locked().get_mut(key)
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
    fn new(context: &Context, policy: &Policy<'_>, holder: Holder, sent_at: Instant) -> Self {
        // A live holder renews with two thirds of the TTL left.
        let is_near_expiry = |left: &Duration| *left < policy.lock.ttl / 2;
        let now = context.wall_clock.now();
        Self {
            owner: holder.owner,
            first_seen: context.now(),
            last_seen: context.now(),
            window: policy.standby.and_then(|it| it.timetable?.at(now)),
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

    fn warn_if_stuck(&self, context: &Context, policy: &Policy<'_>) {
        let Some(standby) = policy.standby.filter(|_| policy.lock.max_hold.is_none()) else {
            return;
        };
        let name = policy.lock.name;
        let elapsed = context.since(self.first_seen);
        let run_time = elapsed.saturating_sub(standby.start_delay);
        let is_overdue = match (standby.period, self.window) {
            (Some(period), _) => run_time > period,
            (_, Some(window)) => {
                run_time > window.period() && window.next < context.wall_clock.now()
            }
            _ => false,
        };
        if is_overdue && let Some(left_out) = STUCK_LINES.may_log(name, "other holder") {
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
        let context = &locks.inner.context;
        for key in 0..=MAX_KEYS {
            let holder = Holder {
                owner: LockOwner((*b"a rival").into()),
                remaining: None,
            };
            let plan = locks.lock(key).plan();
            holders.observe(context, &plan.policy(), Some(holder), context.now());
        }
        assert!((1..=MAX_KEYS).contains(&holders.seen.locked().len()));
    }
}
