//! Limits the number of concurrent renewals to [`max_in_flight`]. Other due leases wait here, ordered by
//! urgency.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use super::LeaseInner;
use crate::quorum::{Quorum, max_in_flight};

#[derive(Default)]
pub(super) struct RenewalPacing {
    /// The waiting leases, keyed by urgency and ticket, each with the time after which its renewal counts as late.
    waiting: BTreeMap<(Instant, u64), (Weak<LeaseInner>, Instant)>,
    /// The number of slots that running renewals occupy. See [`weight`].
    used_slots: usize,
    /// Whether the most recent renewal failed. If so, late renewals are attributed to an outage rather than to
    /// overload.
    has_failed: bool,
    /// The quorum that has been told to reject new locks because renewals are late.
    late_quorum: Option<Weak<Quorum>>,
}

impl RenewalPacing {
    /// Queues a lease for renewal. Its urgency is the midpoint of its remaining time, so a short lease overtakes long
    /// ones, but leases that keep failing cannot delay another lease until it expires.
    pub(super) fn add(&mut self, lease: &Arc<LeaseInner>, now: Instant) {
        let urgency = now
            .checked_add(lease.held.peek_remaining() / 2)
            .unwrap_or(now);
        let late = now.checked_add(lease.held.ttl / 6).unwrap_or(now);
        self.waiting
            .insert((urgency, lease.held.ticket), (Arc::downgrade(lease), late));
    }

    /// Takes the most urgent lease if a slot is free, and records whether it is late. Call
    /// [`finished`](Self::finished) after its renewal.
    pub(super) fn next(&mut self, now: Instant) -> Option<Arc<LeaseInner>> {
        while let Some(first) = self.waiting.first_entry() {
            let Some(lease) = first.get().0.upgrade() else {
                first.remove();
                continue;
            };
            if self.used_slots >= max_in_flight(lease.held.quorum.node_timeout) {
                return None;
            }
            let (_, late) = first.remove();
            self.used_slots += weight(&lease);
            self.set_late((late < now && !self.has_failed).then_some(&lease.held.quorum));
            return Some(lease);
        }
        self.set_late(None);
        None
    }

    /// Whether the renewal that has just been taken may wait for admission. Such renewals occupy at most half of the
    /// slots, so that they never block an urgent one.
    pub(super) fn may_wait(&self, lease: &LeaseInner) -> bool {
        self.used_slots <= max_in_flight(lease.held.quorum.node_timeout) / 2
    }

    pub(super) fn finished(&mut self, lease: &LeaseInner, has_failed: bool) {
        self.used_slots -= weight(lease);
        self.has_failed = has_failed;
    }

    fn set_late(&mut self, quorum: Option<&Arc<Quorum>>) {
        if let Some(quorum) = quorum {
            quorum.capacity.set_renewals_are_late(true);
            self.late_quorum = Some(Arc::downgrade(quorum));
        } else if let Some(quorum) = self.late_quorum.take().and_then(|quorum| quorum.upgrade()) {
            quorum.capacity.set_renewals_are_late(false);
        }
    }
}

impl Drop for RenewalPacing {
    fn drop(&mut self) {
        self.set_late(None);
    }
}

/// Returns how many slots a renewal of this lease occupies.
fn weight(lease: &LeaseInner) -> usize {
    let keys = lease.plan.lock.keys.len();
    keys.min(lease.held.max_concurrent_renewals())
}
