//! The limits of one manager, which rejects new calls to protect the locks that it already holds. The limits of the
//! servers are handled in [`admission`](super::admission).

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::Quorum;
use crate::error::LockError;
use crate::key::LockKey;

/// The maximum number of locks that a manager holds or waits for.
pub(crate) const MAX_LOCKS: usize = 500_000;

/// Returns how many renewals, and separately how many releases, may be in flight to one node. The limit is sized for a
/// node that executes 4,000 requests per second, within fixed bounds. Without it, a burst would make healthy
/// nodes time out.
pub(crate) fn max_in_flight(node_timeout: Duration) -> usize {
    let requests = usize::try_from(node_timeout.as_millis() * 4);
    requests.unwrap_or(usize::MAX).clamp(128, 2_048)
}

#[derive(Debug, Default)]
pub(crate) struct Capacity {
    /// The number of locks that calls are waiting for.
    awaited: AtomicUsize,
    renewals_are_late: AtomicBool,
}

impl Capacity {
    pub(crate) fn set_renewals_are_late(&self, are_late: bool) {
        self.renewals_are_late.store(are_late, Ordering::Relaxed);
    }

    /// Fails while renewals are running late, because one more lock to renew would endanger the others.
    pub(super) fn check_renewals(&self, key: &LockKey) -> Result<(), LockError> {
        if self.renewals_are_late.load(Ordering::Relaxed) {
            let reason = "its renewals are late; use a longer ttl, or hold fewer locks";
            return Err(LockError::overloaded(key, reason));
        }
        Ok(())
    }
}

/// A guard that counts a waiting call's locks towards [`MAX_LOCKS`] until it is dropped.
#[derive(Debug)]
pub(crate) struct ReservedCapacity<'a> {
    capacity: &'a Capacity,
    locks: usize,
}

impl Drop for ReservedCapacity<'_> {
    fn drop(&mut self) {
        self.capacity
            .awaited
            .fetch_sub(self.locks, Ordering::Relaxed);
    }
}

impl Quorum {
    /// Reserves room for a new call's keys, unless that would exceed [`MAX_LOCKS`]. During an attempt, a lock counts
    /// twice: as an awaited lock and as a grant.
    pub(crate) fn reserve_capacity(
        &self,
        keys: &[LockKey],
    ) -> Result<ReservedCapacity<'_>, LockError> {
        let capacity = &self.capacity;
        let locks = keys.len();
        let awaited = capacity.awaited.fetch_add(locks, Ordering::Relaxed) + locks;
        let reserved = ReservedCapacity { capacity, locks };
        match keys.first() {
            Some(key) if awaited + self.context.lifecycle.grants.count() > MAX_LOCKS => {
                let reason = format!(
                    "it holds or waits for at most {MAX_LOCKS} locks; start fewer calls at a time"
                );
                Err(LockError::overloaded(key, reason))
            }
            _ => Ok(reserved),
        }
    }
}
