//! Tracks the bodies of each handler that run without a caller, and that no later call has offset.

use std::collections::{BTreeSet, HashMap};
use std::panic::Location;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::util::mutex::Locked;

/// A handler's name and the place of its attribute. Several handlers can have one name.
pub(crate) type HandlerId = (&'static str, &'static Location<'static>);

#[derive(Debug, Default)]
pub(crate) struct AbandonedBodies {
    /// The numbers of each handler's bodies.
    by_handler: Mutex<HashMap<HandlerId, BTreeSet<u64>>>,
    next_number: AtomicU64,
}

impl AbandonedBodies {
    pub(crate) fn count(&self, handler: HandlerId) -> usize {
        let by_handler = self.by_handler.locked();
        by_handler.get(&handler).map_or(0, BTreeSet::len)
    }

    /// Returns the body's number.
    pub(crate) fn add(&self, handler: HandlerId) -> u64 {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let mut by_handler = self.by_handler.locked();
        by_handler.entry(handler).or_default().insert(number);
        number
    }

    /// Stops counting the oldest body, because a call has ended while its caller was still waiting.
    pub(crate) fn offset(&self, handler: HandlerId) {
        if let Some(numbers) = self.by_handler.locked().get_mut(&handler) {
            numbers.pop_first();
        }
    }

    pub(crate) fn remove(&self, handler: HandlerId, number: u64) {
        if let Some(numbers) = self.by_handler.locked().get_mut(&handler) {
            numbers.remove(&number);
        }
    }
}
