//! Remembers which locks other processes are waiting for, as reported by the nodes.
//!
//! Most keys are never used again, so no later release would remove their entries. The table therefore has a fixed
//! size, and a new entry evicts the one in its slot.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::key::LockKey;
use crate::util::mutex::Locked;

/// How long a report of waiters is trusted. This is longer than most locks are held, but finite, because the node that
/// made the report may be gone.
const MAX_AGE: Duration = Duration::from_mins(5);

/// How many locks are remembered.
const MAX_LOCKS: u16 = 4096;

/// The table of reported waiters. It is allocated with the manager, because the first report can arrive at any time.
pub(crate) struct OtherProcesses {
    entries: Box<[Entry]>,
    /// Whether any waiter was ever reported. Until then, a call does not need to hash its key.
    has_reports: AtomicBool,
}

impl Default for OtherProcesses {
    fn default() -> Self {
        Self {
            entries: (0..MAX_LOCKS).map(|_| Entry::default()).collect(),
            has_reports: AtomicBool::new(false),
        }
    }
}

impl fmt::Debug for OtherProcesses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherProcesses").finish_non_exhaustive()
    }
}

type Entry = Mutex<Option<Reported>>;

#[derive(Clone, Copy, Debug)]
struct Reported {
    key: u64,
    node: usize,
    at: Instant,
}

impl OtherProcesses {
    /// Records whether `node` reported other waiting processes. Waiters register on a single node, so only the node
    /// that reported them can report that they are gone.
    pub(in crate::quorum) fn record(&self, key: &LockKey, node: usize, others_wait: bool) {
        if others_wait {
            self.has_reports.store(true, Ordering::Relaxed);
        }
        let Some((key, mut slot)) = self.slot(key) else {
            return;
        };
        if others_wait {
            let at = Instant::now();
            *slot = Some(Reported { key, node, at });
        } else {
            slot.take_if(|known| (known.key, known.node) == (key, node));
        }
    }

    /// Whether a node has recently reported that other processes wait for this lock.
    pub(crate) fn has_waiters(&self, key: &LockKey) -> bool {
        self.slot(key).is_some_and(|(key, slot)| {
            slot.is_some_and(|known| known.key == key && known.at.elapsed() < MAX_AGE)
        })
    }

    fn slot(&self, key: &LockKey) -> Option<(u64, MutexGuard<'_, Option<Reported>>)> {
        if !self.has_reports.load(Ordering::Relaxed) {
            return None;
        }
        let key = key.digest();
        let slot = &self.entries[usize::try_from(key % u64::from(MAX_LOCKS)).ok()?];
        Some((key, slot.locked()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_that_knows_them_reports_that_they_are_gone() {
        let others = OtherProcesses::default();
        let key = LockKey::from("k");
        others.record(&key, 0, false);
        assert!(!others.has_waiters(&key));
        others.record(&key, 1, true);
        others.record(&key, 0, false);
        assert!(others.has_waiters(&key) && !others.has_waiters(&"other".into()));
        others.record(&key, 1, false);
        assert!(!others.has_waiters(&key));
    }

    #[test]
    fn a_bounded_number_is_remembered() {
        let others = OtherProcesses::default();
        for number in 0..=MAX_LOCKS {
            others.record(&number.into(), 0, true);
        }
        assert!(others.has_waiters(&MAX_LOCKS.into()));
        assert!((0..MAX_LOCKS).any(|number| !others.has_waiters(&number.into())));
    }
}
