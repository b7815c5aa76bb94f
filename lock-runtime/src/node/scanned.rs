//! Collects the results of a [`Scan`].

use std::collections::{BTreeMap, BTreeSet};

use super::Scan;
use super::redis::keys::{locks_of, permit_of};

/// The lock keys that a scan has found so far.
#[derive(Default)]
pub(crate) struct Scanned {
    pub(crate) locks: BTreeSet<String>,
    /// The indexes of the permits other than 0, by lock key.
    pub(crate) permits: BTreeMap<String, BTreeSet<u16>>,
}

impl Scanned {
    /// Adds the locks that `key` belongs to, if it is the key of a permit other than 0, a last-run record, the recent
    /// runs or an in-doubt marker.
    pub(super) fn add_locks_of(&mut self, scan: &Scan, key: &str) {
        for lock in locks_of(key) {
            scan.add(&mut self.locks, lock);
            if let Some((_, index)) = permit_of(key) {
                self.add_permits(scan, lock, [index]);
            }
        }
    }

    /// Adds what the scan has found on another node.
    pub(crate) fn merge(&mut self, scan: &Scan, other: Self) {
        for lock in other.locks {
            scan.add(&mut self.locks, &lock);
        }
        for (lock, indexes) in other.permits {
            self.add_permits(scan, &lock, indexes);
        }
    }

    fn add_permits(&mut self, scan: &Scan, lock: &str, indexes: impl IntoIterator<Item = u16>) {
        if self.locks.contains(lock) {
            self.permits
                .entry(lock.to_owned())
                .or_default()
                .extend(indexes);
        }
        if self.permits.len() > scan.limit {
            self.permits.pop_last();
        }
    }
}
