//! A cache of the keys that a manager recently found busy, or for which a parallel acquisition found a stored result. A
//! call that needs one of them requests its later keys only once it has that one.
//!
//! The table has a fixed size, so a new key evicts the one in its bucket. A wrong entry is harmless, because it only
//! affects whether keys are requested in parallel.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::key::LockKey;
use crate::util::mutex::Locked;

const BUCKETS: u16 = 1024;

/// How long a key stays in the cache after it was last added.
const ENTRY_TTL: Duration = Duration::from_secs(30);

/// A key's hash, and when the key was last added.
type KeyBucket = Mutex<Option<(u64, Instant)>>;

pub(super) struct BusyKeys(Box<[KeyBucket]>);

impl Default for BusyKeys {
    fn default() -> Self {
        Self((0..BUCKETS).map(|_| KeyBucket::default()).collect())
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
        *self.bucket(hash).locked() = Some((hash, now));
    }

    pub(super) fn has(&self, key: &LockKey, now: Instant) -> bool {
        let hash = key.digest();
        let known = *self.bucket(hash).locked();
        known
            .is_some_and(|(busy, at)| busy == hash && now.saturating_duration_since(at) < ENTRY_TTL)
    }

    fn bucket(&self, hash: u64) -> &KeyBucket {
        &self.0[usize::try_from(hash % u64::from(BUCKETS)).unwrap_or(0)]
    }
}
