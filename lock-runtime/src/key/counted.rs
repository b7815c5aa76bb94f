//! In unit tests, each comparison and hash of a key counts as a [step](crate::util::steps).

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::LockKey;
use crate::util::steps;

impl Ord for LockKey {
    fn cmp(&self, other: &Self) -> Ordering {
        steps::count();
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for LockKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for LockKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Hash for LockKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        steps::count();
        self.0.hash(state);
    }
}
