//! Avoids a thundering herd on a key that many processes wait for.
//!
//! Only the oldest waiters react to a release. The others poll one node, and register again when they are
//! expected to be among the oldest. This only decides when a call makes an attempt, never whether it gets the lock.
//!
//! The lock can stay idle for up to 250 ms if the oldest give up or die. Jobs and standbys always react to a release.

use std::time::Duration;

use tokio::time::Instant;

use crate::node::{LockOwner, Position, Watched};

/// The minimum and maximum time for which a waiter only polls before it registers again.
const REGISTRATION_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_secs(2));

/// If the polled node reports the same holder for this long, its key may be stale.
const STALE_HOLDER_AGE: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Crowd {
    pub(super) has_older_waiter: bool,
    /// Whether the node's list of waiters has been full of older ones. The flag stays set for the rest of the call,
    /// because each release empties that list.
    pub(super) is_crowded: bool,
    next_registration: Option<Instant>,
    /// When the caller first had to poll instead of watching for a release.
    polling_since: Option<Instant>,
    /// The holder reported by the last registration that left the caller polling, and when it was first seen.
    holder: Option<(LockOwner, Instant)>,
    may_be_stale: bool,
}

impl Crowd {
    /// Records the response to a registration. Without a response, the caller waits as if there were no crowd.
    pub(super) fn update(&mut self, watched: Option<&Watched>) {
        let Position { ahead, lag } = watched.map_or_default(|it| it.position);
        self.has_older_waiter = ahead > 0;
        self.is_crowded |= ahead >= Position::LISTED;
        if !self.is_crowded || ahead < Position::FRONT {
            self.next_registration = None;
            return;
        }
        let now = Instant::now();
        let owner = watched.and_then(|it| Some(&it.holder.as_ref()?.owner));
        let same = self.holder.take().filter(|(last, _)| Some(last) == owner);
        let since = same.map_or(now, |(_, since)| since);
        self.may_be_stale = now - since >= STALE_HOLDER_AGE;
        self.holder = owner.map(|owner| (owner.clone(), since));
        // In a steady queue, a waiter reaches the front after about `lag`. After a burst, every waiter has a small lag,
        // so each also backs off by a fraction of the time it has waited. That fraction bounds how late it can be for
        // its turn.
        let waited = now - *self.polling_since.get_or_insert(now);
        let backoff = waited / if ahead < Position::LISTED { 8 } else { 2 };
        let interval = backoff
            .max(lag)
            .clamp(REGISTRATION_INTERVAL.0, REGISTRATION_INTERVAL.1);
        self.next_registration = now.checked_add(interval);
    }

    /// Returns the time until which the caller only polls, or `None` if it should register as a waiter again.
    pub(super) fn polls_until(&self) -> Option<Instant> {
        self.next_registration.filter(|at| Instant::now() < *at)
    }

    /// Whether the next attempt should stop at the first node if the lock is busy there.
    pub(super) fn polls_one_node(&self) -> bool {
        self.polls_until().is_some() && !self.may_be_stale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_waiter_in_a_burst_sleeps_for_a_fraction_of_its_wait() {
        let mut crowd = Crowd::default();
        let started = Instant::now();
        for (ahead, fraction) in [[(Position::LISTED, 2); 10], [(Position::FRONT, 8); 10]].concat()
        {
            let position = Position {
                ahead,
                lag: Duration::ZERO,
            };
            crowd.update(Some(&Watched {
                holder: None,
                position,
                watch: None,
            }));
            let next = crowd.polls_until().expect("it is behind the front");
            assert!(
                next - Instant::now() <= REGISTRATION_INTERVAL.0.max(started.elapsed() / fraction)
            );
            tokio::time::sleep_until(next).await;
        }
        assert!(
            started.elapsed() > REGISTRATION_INTERVAL.1,
            "it does not back off"
        );
    }
}
