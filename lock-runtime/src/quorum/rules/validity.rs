//! A lease's validity time: the TTL minus an allowance for clock drift, measured from before the request was sent.

use std::time::{Duration, Instant};

/// The allowance subtracted from a TTL: 1% for differing clock rates, plus 2 ms because nodes round to milliseconds.
pub(crate) fn drift(ttl: Duration) -> Duration {
    (ttl / 100).saturating_add(Duration::from_millis(2))
}

/// How long a lease is valid after its request was sent, or `None` if the TTL does not exceed the drift allowance.
pub(crate) fn usable(ttl: Duration) -> Option<Duration> {
    let usable = ttl.checked_sub(drift(ttl));
    usable.filter(|usable| !usable.is_zero())
}

/// The end of a lease whose request was sent at `sent`.
pub(crate) fn deadline(sent: Instant, ttl: Duration) -> Option<Instant> {
    sent.checked_add(usable(ttl)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_is_a_hundredth_and_two_milliseconds() {
        assert_eq!(drift(Duration::ZERO), Duration::from_millis(2));
        assert_eq!(drift(Duration::from_secs(8)), Duration::from_millis(82));
        assert!(drift(Duration::MAX) < Duration::MAX);
    }

    #[test]
    fn a_ttl_below_its_drift_is_worth_nothing() {
        for micros in [0, 1, 1_000, 2_000, 2_020] {
            assert_eq!(usable(Duration::from_micros(micros)), None, "{micros} µs");
        }
        assert_eq!(
            usable(Duration::from_millis(100)),
            Some(Duration::from_millis(97))
        );
    }

    #[test]
    fn no_ttl_overflows() {
        let now = Instant::now();
        assert_eq!(deadline(now, Duration::MAX), None);
        assert_eq!(deadline(now, Duration::ZERO), None);
        assert_eq!(
            deadline(now, Duration::from_secs(1)),
            Some(now + Duration::from_millis(988))
        );
    }
}
