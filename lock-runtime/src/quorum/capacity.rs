//! How much a manager takes on. Beyond that, it refuses new calls, so that the locks that it holds are safe.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Quorum;
use crate::error::LockError;
use crate::key::LockKey;

/// How many locks a manager holds or waits for.
pub(super) const MAX_LOCKS: usize = 500_000;

/// How many renewals, and how many releases, are sent to a node before it answers. A node that executes 4,000 requests
/// per second answers all of them in time. Without a window, a burst would look like nodes that do not answer.
pub(crate) fn window(node_timeout: Duration) -> usize {
    let requests = usize::try_from(node_timeout.as_millis() * 4);
    requests.unwrap_or(usize::MAX).clamp(128, 2_048)
}

/// The bytes of all writes that wait for a database after their calls, and the least that one counts. So there are at most 4,096.
const LATE_BYTES: (usize, usize) = (16 << 20, 4 << 10);

#[derive(Debug)]
pub(crate) struct Capacity {
    /// The locks that calls wait for.
    wanted: AtomicUsize,
    renewals_are_late: AtomicBool,
    late_writes: Arc<Semaphore>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            wanted: AtomicUsize::new(0),
            renewals_are_late: AtomicBool::new(false),
            late_writes: Arc::new(Semaphore::new(LATE_BYTES.0)),
        }
    }
}

impl Capacity {
    /// The room for a write that is repeated in the background. `None`: there is none.
    #[cfg_attr(
        not(feature = "remember"),
        allow(dead_code, reason = "it is for results")
    )]
    pub(crate) fn late_write(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = bytes.max(LATE_BYTES.1).try_into().ok()?;
        Arc::clone(&self.late_writes)
            .try_acquire_many_owned(bytes)
            .ok()
    }

    pub(crate) fn set_renewals_are_late(&self, are_late: bool) {
        self.renewals_are_late.store(are_late, Ordering::Relaxed);
    }

    /// Fails if one more lock to renew would endanger the others.
    pub(super) fn check_renewals(&self, key: &LockKey) -> Result<(), LockError> {
        if self.renewals_are_late.load(Ordering::Relaxed) {
            let reason = "its renewals are late; use a longer ttl, or hold fewer locks";
            return Err(LockError::overloaded(key, reason));
        }
        Ok(())
    }
}

/// Counts the locks of a waiting call until it is dropped.
#[derive(Debug)]
pub(crate) struct Admitted<'a> {
    capacity: &'a Capacity,
    locks: usize,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.capacity
            .wanted
            .fetch_sub(self.locks, Ordering::Relaxed);
    }
}

impl Quorum {
    /// Lets a new call wait for these locks. A lock counts twice while its call asks the nodes.
    pub(crate) fn admit(&self, keys: &[LockKey]) -> Result<Admitted<'_>, LockError> {
        let (capacity, locks) = (&self.capacity, keys.len());
        let wanted = capacity.wanted.fetch_add(locks, Ordering::Relaxed) + locks;
        let admitted = Admitted { capacity, locks };
        match keys.first() {
            Some(key) if wanted + self.lifecycle.grants.count() > MAX_LOCKS => {
                let reason = format!(
                    "it holds or waits for at most {MAX_LOCKS} locks; start fewer calls at a time"
                );
                Err(LockError::overloaded(key, reason))
            }
            _ => Ok(admitted),
        }
    }
}
