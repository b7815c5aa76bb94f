//! The keys that a manager has found busy a moment ago. A call with one of them asks for its keys in order.
//!
//! The table has a fixed size, and a key replaces the one in its place. A mistake only changes how a call asks.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::key::LockKey;
use crate::util::mutex::Locked;

const SLOTS: u16 = 1024;

/// Each call that finds the key busy begins this time again.
const KNOWN_FOR: Duration = Duration::from_secs(30);

/// The hash of a key, and when it was busy.
type Slot = Mutex<Option<(u64, Instant)>>;

pub(super) struct BusyKeys(Box<[Slot]>);

impl Default for BusyKeys {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Slot::default()).collect())
    }
}

impl std::fmt::Debug for BusyKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BusyKeys").finish_non_exhaustive()
    }
}

impl BusyKeys {
    pub(super) fn add(&self, key: &LockKey, now: Instant) {
        let hash = key.digest();
        *self.slot(hash).locked() = Some((hash, now));
    }

    pub(super) fn has(&self, key: &LockKey, now: Instant) -> bool {
        let hash = key.digest();
        let known = *self.slot(hash).locked();
        known
            .is_some_and(|(busy, at)| busy == hash && now.saturating_duration_since(at) < KNOWN_FOR)
    }

    fn slot(&self, hash: u64) -> &Slot {
        &self.0[usize::try_from(hash % u64::from(SLOTS)).unwrap_or(0)]
    }
}
