//! The record of a successful function, on its way to the nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::node::Kept;

/// A release leaves this on all nodes.
#[derive(Debug)]
pub(in crate::quorum) struct Success {
    /// As a node has to keep it from `at` on.
    kept: Kept,
    at: Instant,
    is_chosen: AtomicBool,
}

impl Success {
    pub(in crate::quorum) fn new(kept: Kept, at: Instant) -> Self {
        Self {
            kept,
            at,
            is_chosen: AtomicBool::new(false),
        }
    }

    /// A majority has confirmed it. Returns whether it is a result that nodes may have refused for a larger token.
    pub(in crate::quorum) fn choose(&self) -> bool {
        self.is_chosen.store(true, Ordering::Release);
        self.kept.result().is_some_and(|result| !result.is_chosen)
    }

    /// The record, with the time for which a node has to keep it from now on. `None`: its time is over.
    pub(in crate::quorum) fn kept(&self, now: Instant) -> Option<Kept> {
        let mut kept = self.kept.clone();
        if let Kept::Result(result) = &mut kept {
            result.is_chosen |= self.is_chosen.load(Ordering::Acquire);
            result.keeps_lock &= !result.is_chosen;
            // A release without the result would be confirmed too. So a result is sent even if its time is over.
            result.left = result
                .left
                .saturating_sub(now.saturating_duration_since(self.at))
                .max(Duration::from_millis(1));
            return Some(kept);
        }
        let left = kept.left_mut();
        *left = left.checked_sub(now.saturating_duration_since(self.at))?;
        Some(kept)
    }
}
