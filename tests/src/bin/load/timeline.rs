//! Checks each response against the fault schedule, and checks that the service recovered after the last fault.

use crate::faults::{Fault, FaultKind};
use crate::orders::{Answer, Order};
use crate::settings::{SCARCE_PRODUCT, Settings, TTL};
use std::time::Duration;

/// The time allowed for recovery after the last fault, in which a killed process's locks have to expire and the
/// services have to reconnect to the nodes.
const RECOVERY_LIMIT: Duration = TTL.saturating_mul(2);

/// The tolerance when matching orders to faults. k6 and this program use different clocks, and a closed connection may
/// be detected late.
const TOLERANCE: Duration = Duration::from_secs(1);

/// Statistics for the orders that completed within a time interval.
#[derive(Debug, Default)]
pub(crate) struct Interval {
    pub(crate) sold: usize,
    pub(crate) sold_out: usize,
    pub(crate) busy: usize,
    pub(crate) outage: usize,
    /// The number of orders with no response or an unexpected status.
    pub(crate) failed: usize,
    /// The number of refused connections after which the customer retried with the other service.
    pub(crate) refused: usize,
    /// The response times, in ascending order.
    took: Vec<Duration>,
}

/// How the service recovered after the last fault.
#[derive(Debug)]
pub(crate) struct Recovery {
    /// Sales per second at full load, before the first fault.
    pub(crate) rate_before: f64,
    /// Sales per second at full load after the recovery, or after the last fault if there was no recovery.
    pub(crate) rate_after: f64,
    /// The time from the end of the last fault until the recovery, or `None` if the service did not recover during the
    /// load.
    pub(crate) duration: Option<Duration>,
}

impl Interval {
    /// Summarizes the orders that completed in `from..to`. `orders` must be sorted by completion time.
    pub(crate) fn of(orders: &[Order], from: Duration, to: Duration) -> Self {
        let first = orders.partition_point(|order| order.end() < from);
        let last = orders.partition_point(|order| order.end() < to);
        let mut interval = Self::default();
        for order in orders.get(first..last).unwrap_or_default() {
            let count = match order.answer {
                Answer::Sold(_) => &mut interval.sold,
                Answer::SoldOut => &mut interval.sold_out,
                Answer::Busy => &mut interval.busy,
                Answer::Outage | Answer::Lost => &mut interval.outage,
                Answer::Missing | Answer::Refused | Answer::Wrong(_) => &mut interval.failed,
            };
            *count += 1;
            interval.refused += order.refused;
            interval.took.push(order.took);
        }
        interval.took.sort_unstable();
        interval
    }

    pub(crate) fn total(&self) -> usize {
        self.took.len()
    }

    /// Returns a quantile of the response times, such as the median for 500, or `None` if there are no orders.
    pub(crate) fn quantile(&self, permille: usize) -> Option<Duration> {
        let index = (self.took.len() * permille)
            .div_ceil(1000)
            .saturating_sub(1);
        self.took.get(index).copied()
    }
}

/// Finds when the service recovered: the first moment after the last fault from which no order fails for one TTL, and
/// sales in the first second reach at least a third of their original rate. Returns `None` if there were no faults.
pub(crate) fn recovery(
    settings: &Settings,
    orders: &[Order],
    faults: &[Fault],
) -> Option<Recovery> {
    const STEP: Duration = Duration::from_millis(100);
    const WINDOW: Duration = Duration::from_secs(1);
    const QUIET_TIME: Duration = TTL;
    let first = faults.iter().map(|fault| fault.from).min()?;
    let last = faults.iter().map(|fault| fault.to).max()?;
    let full_load_end = settings.ramp() + settings.hold;
    let rate = |from: Duration, to: Duration| {
        let sold = u32::try_from(Interval::of(orders, from, to).sold).unwrap_or(u32::MAX);
        f64::from(sold) / to.saturating_sub(from).as_secs_f64().max(0.001)
    };
    let rate_before = rate(settings.ramp(), first);
    let failed = |order: &&Order| {
        !matches!(
            order.answer,
            Answer::Sold(_) | Answer::SoldOut | Answer::Busy
        )
    };
    let failures: Vec<_> = orders.iter().filter(failed).map(Order::end).collect();
    let quiet = |from: Duration| {
        let first = failures.partition_point(|end| *end < from);
        failures
            .get(first)
            .is_none_or(|end| *end >= from + QUIET_TIME)
    };
    let mut from = last;
    while from + WINDOW <= full_load_end {
        if quiet(from) && rate(from, from + WINDOW) >= rate_before / 3.0 {
            return Some(Recovery {
                rate_before,
                rate_after: rate(from, full_load_end),
                duration: Some(from.saturating_sub(last)),
            });
        }
        from += STEP;
    }
    Some(Recovery {
        rate_before,
        rate_after: rate(last, full_load_end),
        duration: None,
    })
}

/// Describes each response that the faults cannot explain. Also reports a late or missing recovery, and a run without
/// sales.
pub(crate) fn violations(settings: &Settings, orders: &[Order], faults: &[Fault]) -> Vec<String> {
    let mut violations: Vec<String> = orders
        .iter()
        .filter_map(|order| {
            let mistake = find_violation(order, faults)?;
            let (at, took) = (order.at.as_secs_f64(), order.took.as_millis());
            Some(format!(
                "order {} at {at:.1} s, after {took} ms: {mistake}",
                order.user
            ))
        })
        .collect();
    match recovery(settings, orders, faults) {
        Some(Recovery {
            duration: Some(duration),
            ..
        }) if duration > RECOVERY_LIMIT => violations.push(format!(
            "the service recovered only {:.1} s after the last fault",
            duration.as_secs_f64()
        )),
        Some(Recovery { duration: None, .. }) => {
            violations.push("the service did not recover before the end of the load".to_owned());
        }
        _ => {}
    }
    // Require at least one sale, or a service that rejects every order would pass.
    if !orders
        .iter()
        .any(|order| matches!(order.answer, Answer::Sold(_)))
    {
        violations.push(format!(
            "nothing was sold to any of {} orders",
            orders.len()
        ));
    }
    violations
}

fn find_violation(order: &Order, faults: &[Fault]) -> Option<&'static str> {
    let killed = |fault: &&Fault| matches!(fault.kind, FaultKind::ServiceKilled(_));
    let was_dying = |fault: &Fault| {
        fault.kind == FaultKind::ServiceKilled(order.service)
            && fault.from + TOLERANCE >= order.at
            && fault.from <= order.end() + TOLERANCE
    };
    let was_down =
        |fault: &Fault| order.end() + TOLERANCE >= fault.from && order.at <= fault.to + TOLERANCE;
    let began = faults.iter().map(|fault| fault.from).min();
    let ended = faults.iter().map(|fault| fault.to).max();
    if order.refused > 0 && !faults.iter().filter(killed).any(was_down) {
        return Some("a service that was not killed refused a connection");
    }
    match order.answer {
        Answer::SoldOut if order.product == SCARCE_PRODUCT => None,
        Answer::SoldOut => Some("sold out, although the stock is large enough"),
        Answer::Outage | Answer::Lost
            if began.is_none_or(|began| order.end() + TOLERANCE < began) =>
        {
            Some("503 or 500 before the first fault")
        }
        Answer::Outage | Answer::Lost
            if ended.is_some_and(|ended| order.end() > ended + RECOVERY_LIMIT) =>
        {
            Some("503 or 500, long after the last fault")
        }
        Answer::Missing if faults.iter().any(was_dying) => None,
        Answer::Missing => Some("no answer from a service that was not killed"),
        Answer::Refused => Some("no service listened"),
        Answer::Sold(_) | Answer::Busy | Answer::Outage | Answer::Lost => None,
        Answer::Wrong(_) => Some("a status other than 200, 409, 429, 500 and 503"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::plan;
    use std::assert_matches;
    use std::path::PathBuf;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns settings with full load from 5 s to 45 s. Node 1 is then killed at 9 s, service 2 is down from 12.6 s to
    /// 15 s, and the last fault ends at 33 s.
    fn settings() -> Settings {
        Settings {
            vus: 1,
            hold: 40 * SECOND,
            products: 1,
            chaos: true,
            without_locks: false,
            transaction: false,
            output: PathBuf::new(),
        }
    }

    /// Builds an order to the second service that takes 100 ms and completes at `millis`.
    fn order(millis: u64, answer: Answer) -> Order {
        Order {
            at: Duration::from_millis(millis).saturating_sub(SECOND / 10),
            took: SECOND / 10,
            user: 1,
            product: 1,
            answer,
            service: 1,
            refused: 0,
        }
    }

    /// Builds ten orders per second. Each is sold, unless `otherwise` returns a response for its completion time.
    fn steady(otherwise: impl Fn(u64) -> Option<Answer>) -> Vec<Order> {
        let answers = (1..500).map(|tenth| tenth * 100);
        answers
            .map(|millis| order(millis, otherwise(millis).unwrap_or(Answer::Sold(1))))
            .collect()
    }

    fn violations_of(orders: &[Order], faults: &[Fault]) -> Vec<String> {
        violations(&settings(), orders, faults)
    }

    fn planned_faults() -> Vec<Fault> {
        plan(settings().ramp(), settings().hold)
    }

    #[track_caller]
    fn assert_one_violation(orders: &[Order], faults: &[Fault], words: &str) {
        let found = violations_of(orders, faults);
        assert_matches!(&found[..], [one] if one.contains(words), "{words}: {found:?}");
    }

    /// Builds a steady load in which the order at `millis` gets `answer`, and all others are sold.
    fn one_answer(millis: u64, answer: Answer) -> Vec<Order> {
        steady(|at| (at == millis).then_some(answer))
    }

    #[test]
    fn without_faults_each_order_is_sold_or_busy() {
        assert_eq!(
            violations_of(&one_answer(20_000, Answer::Busy), &[]),
            [""; 0]
        );
        for (answer, words) in [
            (Answer::Outage, "503 or 500 before"),
            (Answer::Missing, "was not killed"),
            (Answer::Refused, "no service listened"),
            (Answer::SoldOut, "is large enough"),
            (Answer::Wrong(418), "a status"),
        ] {
            assert_one_violation(&one_answer(20_000, answer), &[], words);
        }
        let mut orders = one_answer(20_000, Answer::SoldOut);
        for order in &mut orders {
            order.product = SCARCE_PRODUCT;
        }
        assert_eq!(violations_of(&orders, &[]), [""; 0]);
    }

    #[test]
    fn an_outage_is_allowed_only_after_a_fault() {
        assert_eq!(
            violations_of(&one_answer(20_000, Answer::Outage), &planned_faults()),
            [""; 0]
        );
        assert_one_violation(
            &one_answer(7000, Answer::Outage),
            &planned_faults(),
            "503 or 500 before",
        );
    }

    #[test]
    fn only_a_killed_service_may_leave_orders_without_an_answer() {
        assert_eq!(
            violations_of(&one_answer(12_700, Answer::Missing), &planned_faults()),
            [""; 0]
        );
        for millis in [9000, 20_000] {
            assert_one_violation(
                &one_answer(millis, Answer::Missing),
                &planned_faults(),
                "no answer",
            );
        }
        let mut orders = one_answer(12_700, Answer::Missing);
        for order in &mut orders {
            order.service = 0;
        }
        assert_one_violation(&orders, &planned_faults(), "no answer");
    }

    #[test]
    fn connections_may_be_refused_only_while_a_service_is_down() {
        let refused = |millis: u64| {
            let mut orders = one_answer(millis, Answer::Sold(1));
            for order in &mut orders {
                order.refused = usize::from(order.end() == Duration::from_millis(millis));
            }
            orders
        };
        assert_eq!(violations_of(&refused(14_000), &planned_faults()), [""; 0]);
        for millis in [8000, 20_000] {
            assert_one_violation(&refused(millis), &planned_faults(), "refused a connection");
        }
        assert_one_violation(&refused(14_000), &[], "refused a connection");
    }

    #[test]
    fn the_service_has_recovered_when_no_order_fails_and_enough_is_sold() {
        let duration = |otherwise: fn(u64) -> Option<Answer>| {
            let recovery = recovery(&settings(), &steady(otherwise), &planned_faults());
            recovery.expect("there were faults").duration
        };
        assert_eq!(duration(|_| None), Some(Duration::ZERO));
        // One order fails two seconds after the last fault.
        let outage = duration(|at| (at == 35_000).then_some(Answer::Outage));
        assert!(
            outage.is_some_and(|time| time.as_millis() == 2100),
            "{outage:?}"
        );
        // All orders get a 429 for three seconds. That is a valid response, but does not count as recovery.
        let busy = duration(|at| (33_000..36_000).contains(&at).then_some(Answer::Busy));
        assert!(
            busy.is_some_and(|time| (2 * SECOND..=3 * SECOND).contains(&time)),
            "{busy:?}"
        );
        assert_eq!(duration(|at| (at > 33_000).then_some(Answer::Busy)), None);
        let fails = duration(|at| (at > 33_000).then_some(Answer::Missing));
        assert_eq!(fails, None);
    }

    #[test]
    fn a_late_recovery_is_found() {
        let never = steady(|at| (at > 33_000).then_some(Answer::Busy));
        assert_one_violation(&never, &planned_faults(), "did not recover before the end");
        let late = steady(|at| ((33_000..44_000).contains(&at)).then_some(Answer::Busy));
        assert_one_violation(&late, &planned_faults(), "after the last fault");
        let again = steady(|at| (at == 44_000).then_some(Answer::Outage));
        assert_one_violation(&again, &planned_faults(), "503 or 500, long after");
    }

    #[test]
    fn a_run_without_sales_fails() {
        let busy = steady(|_| Some(Answer::Busy));
        assert_one_violation(&busy, &[], "nothing was sold to any of 499");
        assert_one_violation(&[], &[], "nothing was sold to any of 0");
        assert_eq!(violations_of(&one_answer(100, Answer::Busy), &[]), [""; 0]);
    }

    #[test]
    fn quantiles_of_the_response_times_are_computed() {
        let orders: Vec<_> = (1..=100)
            .map(|hundredth| Order {
                at: Duration::ZERO,
                took: SECOND * hundredth,
                ..order(0, Answer::Busy)
            })
            .collect();
        let interval = Interval::of(&orders, Duration::ZERO, Duration::MAX);
        let quantile = |permille| interval.quantile(permille).map(|took| took.as_secs());
        assert_eq!(
            [500, 950, 990, 1000].map(quantile),
            [50, 95, 99, 100].map(Some)
        );
        assert_eq!(Interval::default().quantile(500), None);
        assert_eq!(Interval::of(&orders, 10 * SECOND, 20 * SECOND).total(), 10);
    }
}
