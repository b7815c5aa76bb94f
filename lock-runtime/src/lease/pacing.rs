//! Paces renewals. Only one [window] of them runs at a time, and the others wait here.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use super::LeaseInner;
use crate::quorum::{Quorum, window};

#[derive(Default)]
pub(super) struct RenewalPacing {
    /// The leases by their urgency and ticket, and when their renewals are late.
    waiting: BTreeMap<(Instant, u64), (Weak<LeaseInner>, Instant)>,
    /// The number of locks that are being renewed.
    running: usize,
    /// The last renewal has failed. Then late renewals are caused by an outage, and not by their number.
    has_failed: bool,
    /// The quorum that takes no new locks, because renewals are late.
    overloaded: Option<Weak<Quorum>>,
}

impl RenewalPacing {
    /// The urgency of a lease is the middle of its remaining time. So a short lease overtakes long ones, but leases that
    /// fail again and again cannot delay another one until its end.
    pub(super) fn add(&mut self, lease: &Arc<LeaseInner>, now: Instant) {
        let urgency = now.checked_add(lease.peek() / 2).unwrap_or(now);
        let late = now.checked_add(lease.options.ttl / 6).unwrap_or(now);
        self.waiting
            .insert((urgency, lease.ticket), (Arc::downgrade(lease), late));
    }

    /// The next lease to renew, if the window has room. Call [`finished`](Self::finished) after its renewal.
    pub(super) fn next(&mut self, now: Instant) -> Option<Arc<LeaseInner>> {
        while let Some(first) = self.waiting.first_entry() {
            let Some(lease) = first.get().0.upgrade() else {
                first.remove();
                continue;
            };
            if self.running >= window(lease.quorum.node_timeout) {
                return None;
            }
            let (_, late) = first.remove();
            self.running += weight(&lease);
            self.set_overloaded((late < now && !self.has_failed).then_some(&lease.quorum));
            return Some(lease);
        }
        self.set_overloaded(None);
        None
    }

    pub(super) fn finished(&mut self, lease: &LeaseInner, has_failed: bool) {
        self.running -= weight(lease);
        self.has_failed = has_failed;
    }

    fn set_overloaded(&mut self, quorum: Option<&Arc<Quorum>>) {
        if let Some(quorum) = quorum {
            quorum.capacity.set_renewals_are_late(true);
            self.overloaded = Some(Arc::downgrade(quorum));
        } else if let Some(quorum) = self.overloaded.take().and_then(|quorum| quorum.upgrade()) {
            quorum.capacity.set_renewals_are_late(false);
        }
    }
}

impl Drop for RenewalPacing {
    fn drop(&mut self) {
        self.set_overloaded(None);
    }
}

fn weight(lease: &LeaseInner) -> usize {
    lease.options.keys.len().min(lease.renewals_at_a_time())
}
