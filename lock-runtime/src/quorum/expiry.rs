//! Tracks a lease's deadline and how the lease ended. Callers pass in the current time, so no clock is read here.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::telemetry::Loss;

/// How a lease ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Released,
    Lost(Loss),
}

/// The state of a lease, kept in one atomic word so that reading it never blocks. An ended lease never revives.
#[derive(Debug)]
pub(crate) struct Expiry {
    start: Instant,
    /// The latest deadline that a renewal can set, in nanoseconds after `start`.
    max: u64,
    /// The upper bound on the reported remaining time, in nanoseconds.
    max_remaining: u64,
    /// The deadline in nanoseconds after `start` or, once the lease has ended, [`ENDED`] plus an index into [`ENDS`].
    word: AtomicU64,
}

const ENDED: u64 = u64::MAX - 8;

const ENDS: [End; 7] = [
    End::Released,
    End::Lost(Loss::Expired),
    End::Lost(Loss::MaxHold),
    End::Lost(Loss::Taken),
    End::Lost(Loss::RenewerGone),
    End::Lost(Loss::ShutDown),
    End::Lost(Loss::Paused),
];

impl Expiry {
    pub(crate) fn new(start: Instant, until: Instant, max_hold: Option<Duration>) -> Self {
        let max = max_hold.map_or(ENDED - 1, nanos);
        let word = nanos(until.saturating_duration_since(start)).min(max);
        Self {
            start,
            max,
            max_remaining: u64::MAX,
            word: AtomicU64::new(word),
        }
    }

    /// Creates a lease that does not depend on renewals, because the database provides the lock. It reports one TTL as
    /// remaining, or less when the deadline set by [`Self::end_after`] is closer.
    pub(crate) fn sliding(start: Instant, ttl: Duration) -> Self {
        Self {
            start,
            max: 0,
            max_remaining: nanos(ttl),
            word: AtomicU64::new(ENDED - 1),
        }
    }

    /// Limits a sliding lease to `max_hold` from `now`.
    pub(crate) fn end_after(&self, now: Instant, max_hold: Duration) {
        let end = self.age(now).saturating_add(nanos(max_hold));
        let limited = |word| (word < ENDED).then(|| end.min(word));
        _ = self
            .word
            .try_update(Ordering::AcqRel, Ordering::Acquire, limited);
    }

    /// The remaining time. Zero if the lease has ended.
    pub(crate) fn remaining(&self, now: Instant) -> Duration {
        let word = self.word.load(Ordering::Acquire);
        let end = if word < ENDED { word } else { 0 };
        Duration::from_nanos(end.saturating_sub(self.age(now)).min(self.max_remaining))
    }

    /// Returns how the lease ended, or `None` if no end has been recorded.
    pub(crate) fn end(&self) -> Option<End> {
        let word = self.word.load(Ordering::Acquire);
        let index = usize::try_from(word.checked_sub(ENDED)?).ok()?;
        ENDS.get(index).copied()
    }

    /// Ends the lease if its deadline has passed. Only the caller that ends it gets `Some`.
    pub(crate) fn expire(&self, now: Instant) -> Option<End> {
        let is_over = |word| word < ENDED && word <= self.age(now);
        let word = self.word.load(Ordering::Acquire);
        let loss = if word >= self.max {
            Loss::MaxHold
        } else {
            Loss::Expired
        };
        // If a concurrent renewal has moved the deadline, the exchange fails and the lease continues.
        (is_over(word) && self.replace(word, End::Lost(loss))).then_some(End::Lost(loss))
    }

    /// Extends the deadline to `until`, capped by `max_hold`. Does nothing if the lease has expired or ended.
    pub(crate) fn renew(&self, now: Instant, until: Instant) {
        let until = nanos(until.saturating_duration_since(self.start)).min(self.max);
        let now = self.age(now);
        let renewed = |word| (word < ENDED && now < word).then(|| until.max(word));
        _ = self
            .word
            .try_update(Ordering::AcqRel, Ordering::Acquire, renewed);
    }

    /// Ends the lease. Returns false if it had already ended.
    pub(crate) fn set_end(&self, end: End) -> bool {
        let mut word = self.word.load(Ordering::Acquire);
        while word < ENDED {
            if self.replace(word, end) {
                return true;
            }
            word = self.word.load(Ordering::Acquire);
        }
        false
    }

    fn replace(&self, word: u64, end: End) -> bool {
        let index = ENDS.iter().position(|known| *known == end);
        let ended = index.and_then(|index| u64::try_from(index).ok());
        let ended = ENDED + ended.unwrap_or(0);
        let (success, failure) = (Ordering::AcqRel, Ordering::Acquire);
        let replaced = self.word.compare_exchange(word, ended, success, failure);
        replaced.is_ok()
    }

    fn age(&self, now: Instant) -> u64 {
        nanos(now.saturating_duration_since(self.start))
    }
}

/// Converts to nanoseconds, saturating just below [`ENDED`] (about 584 years).
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos())
        .unwrap_or(u64::MAX)
        .min(ENDED - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_once_and_reports_how() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let lease = Expiry::new(start, at(10), None);
        assert_eq!(lease.remaining(at(4)), Duration::from_millis(6));
        assert_eq!(lease.expire(at(9)), None);
        lease.renew(at(4), at(14));
        assert_eq!(lease.remaining(at(12)), Duration::from_millis(2));
        let expired = Some(End::Lost(Loss::Expired));
        assert_eq!((lease.end(), lease.expire(at(14))), (None, expired));
        lease.renew(at(5), at(30));
        assert_eq!(lease.remaining(at(5)), Duration::ZERO);
        assert_eq!((lease.end(), lease.expire(at(14))), (expired, None));
        assert!(!lease.set_end(End::Released));

        let capped = Expiry::new(start, at(10), Some(Duration::from_millis(12)));
        capped.renew(at(5), at(15));
        assert_eq!(capped.expire(at(12)), Some(End::Lost(Loss::MaxHold)));
        let late = Expiry::new(start, at(10), None);
        late.renew(at(10), at(20));
        assert_eq!(late.remaining(at(10)), Duration::ZERO);
    }

    /// A renewer races with two readers. Once a reader has seen the lease end, it must never see it active again.
    #[test]
    fn a_lease_that_was_seen_lost_stays_lost() {
        for _ in 0..300 {
            let start = Instant::now();
            let lease = Expiry::new(start, start + Duration::from_micros(50), None);
            let ended = AtomicU64::new(0);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let now = Instant::now();
                        lease.renew(now, now + Duration::from_nanos(300));
                    }
                });
                for _ in 0..2 {
                    scope.spawn(|| {
                        let mut is_lost = false;
                        for _ in 0..2_000 {
                            let now = Instant::now();
                            ended.fetch_add(
                                lease.expire(now).into_iter().count() as u64,
                                Ordering::Relaxed,
                            );
                            let is_over = lease.end().is_some();
                            assert!(is_over || !is_lost, "it came back");
                            is_lost = is_over;
                        }
                    });
                }
            });
            let now = start + Duration::from_secs(1);
            ended.fetch_add(
                lease.expire(now).into_iter().count() as u64,
                Ordering::Relaxed,
            );
            assert_eq!(ended.into_inner(), 1, "one caller reports the end");
        }
    }
}
