//! The last-run record or result that a release stores on all nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::node::StoredValue;

#[derive(Debug)]
pub(in crate::quorum) struct Success {
    /// The value, with its TTL measured from `at`.
    pub(super) value: StoredValue,
    at: Instant,
    is_chosen: AtomicBool,
    /// Set only for the holder's own result, whose [late responses](crate::quorum::late) count. From this time on, its
    /// lock is close to expiry, so one copy is resent regardless of the servers' load.
    pub(super) resend_by: Option<Instant>,
}

impl Success {
    pub(crate) fn new(value: StoredValue, at: Instant, resend_by: Option<Instant>) -> Self {
        Self {
            value,
            at,
            is_chosen: AtomicBool::new(false),
            resend_by,
        }
    }

    /// Records that a majority has confirmed the write. Returns whether it is a result that was sent as a mere
    /// proposal, which nodes with a larger fencing token may have rejected.
    pub(super) fn mark_chosen(&self) -> bool {
        self.is_chosen.store(true, Ordering::Release);
        self.value.result().is_some_and(|result| !result.is_chosen)
    }

    /// Returns the value with its TTL measured from `now`, or `None` for a last-run record that has expired.
    pub(super) fn value(&self, now: Instant) -> Option<StoredValue> {
        let mut value = self.value.clone();
        if let StoredValue::Result(result) = &mut value {
            result.is_chosen |= self.is_chosen.load(Ordering::Acquire);
            result.keeps_lock &= !result.is_chosen;
            // Send even an expired result, because a release without it would be confirmed as if it had been stored.
            result.left = result
                .left
                .saturating_sub(now.saturating_duration_since(self.at))
                .max(Duration::from_millis(1));
            return Some(value);
        }
        let left = value.left_mut();
        *left = left.checked_sub(now.saturating_duration_since(self.at))?;
        Some(value)
    }
}
