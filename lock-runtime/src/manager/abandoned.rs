//! Counts the bodies of each handler that run without a caller.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::util::mutex::Locked;

/// The counts by the handler's name. A handler without such a body has no entry.
#[derive(Debug, Default)]
pub(crate) struct AbandonedBodies(Mutex<HashMap<&'static str, Counts>>);

#[derive(Debug, Default)]
struct Counts {
    running: usize,
    /// How many of them no later call has offset.
    excess: usize,
}

impl AbandonedBodies {
    pub(crate) fn excess(&self, name: &str) -> usize {
        self.0.locked().get(name).map_or(0, |it| it.excess)
    }

    pub(crate) fn add(&self, name: &'static str) {
        let mut handlers = self.0.locked();
        let counts = handlers.entry(name).or_default();
        counts.running += 1;
        counts.excess += 1;
    }

    /// Counts a call that has ended while its caller was still waiting.
    pub(crate) fn offset(&self, name: &str) {
        if let Some(counts) = self.0.locked().get_mut(name) {
            counts.excess = counts.excess.saturating_sub(1);
        }
    }

    pub(crate) fn remove(&self, name: &'static str) {
        let mut handlers = self.0.locked();
        if let Some(counts) = handlers.remove(name).filter(|it| it.running > 1) {
            let running = counts.running - 1;
            let excess = counts.excess.min(running);
            handlers.insert(name, Counts { running, excess });
        }
    }
}
