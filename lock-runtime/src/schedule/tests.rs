//! Times are in minutes since 1970.

use std::fmt;
use std::sync::Arc;

use super::timetable::Calendar;
use super::*;
use crate::error::LastRun;
use crate::node::{Run, RunOutcome};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

fn at(minutes: u32) -> SystemTime {
    UNIX_EPOCH + MINUTE * minutes
}

#[derive(Debug)]
struct Hourly;

impl fmt::Display for Hourly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hourly")
    }
}

impl Calendar for Hourly {
    fn last(&self, time: SystemTime) -> Option<SystemTime> {
        let hours = time.duration_since(UNIX_EPOCH).ok()?.as_secs() / 3600;
        Some(UNIX_EPOCH + Duration::from_hours(hours))
    }

    fn next(&self, time: SystemTime) -> Option<SystemTime> {
        Some(self.last(time)? + HOUR)
    }

    fn skips_short_months(&self) -> bool {
        false
    }

    #[cfg(feature = "cron")]
    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String> {
        Err(zone.to_owned())
    }
}

fn hourly(catch_up: Duration) -> Timetable {
    let calendar = Arc::new(Hourly);
    Timetable { calendar, catch_up }
}

fn owner(id: usize) -> LockOwner {
    LockOwner(format!("{id:032}").as_bytes().into())
}

fn success(id: usize, age: Duration, next_due: Option<SystemTime>) -> LastRun {
    LastRun {
        age,
        owner: owner(id),
        tick: 0,
        due_in: None,
        next_due,
    }
}

/// The newest first, which has started at minute 100. Each earlier one has started a minute sooner.
fn runs(outcomes: &[RunOutcome]) -> Vec<Run> {
    let run = |(id, outcome): (u32, &RunOutcome)| Run {
        owner: owner(id as usize),
        tick: None,
        due: None,
        started: at(100 - id),
        age: Duration::ZERO,
        duration: None,
        outcome: *outcome,
    };
    (0..).zip(outcomes).map(run).collect()
}

#[test]
fn a_window_closes_after_catch_up_or_at_the_next_due_time() {
    let window = hourly(10 * MINUTE).at(at(75)).unwrap();
    assert_eq!((window.due, window.next), (at(60), at(120)));
    let is_open = [59, 60, 69, 70].map(|minute| window.is_open(at(minute)));
    assert_eq!(is_open, [false, true, true, false]);
    assert_eq!(hourly(DAY).at(at(75)).unwrap().closes, at(120));

    let upcoming = |minute| hourly(10 * MINUTE).upcoming(at(minute)).unwrap().due;
    assert_eq!([upcoming(69), upcoming(70)], [at(60), at(120)]);

    let before_a_gap = CatchUpWindow {
        next: window.due + 3 * DAY,
        after_next: window.due + 4 * DAY,
        ..window
    };
    assert_eq!(before_a_gap.period(), DAY);
}

#[test]
fn a_record_outlasts_two_periods() {
    let monthly = CatchUpWindow {
        due: at(0),
        closes: at(60),
        next: at(0) + 32 * DAY,
        after_next: at(0) + 64 * DAY,
    };
    for (schedule, days) in [
        (Schedule::Every(MINUTE), 1),
        (Schedule::Every(7 * DAY), 14),
        (Schedule::Cron(hourly(HOUR).at(at(0)).unwrap()), 8),
        (Schedule::Cron(monthly), 72),
    ] {
        assert_eq!(schedule.job().retention, days * DAY, "{schedule:?}");
    }
}

#[test]
fn only_a_tick_that_cannot_recur_is_kept_longer() {
    for (tick, can_recur) in [
        (199_999.into(), true),
        (200_000.into(), false),
        (at(1).into(), false),
    ] {
        let (mut fixed, mut inner) = (Schedule::Tick(tick), Schedule::Tick(tick));
        fixed.keep_long();
        inner.inherit_retention(fixed);
        assert_eq!(inner.job().retention, 8 * DAY);

        inner.inherit_retention(Schedule::Every(30 * DAY));
        let days = [fixed, inner].map(|it| it.job().retention.as_secs() / DAY.as_secs());
        assert_eq!(days, if can_recur { [8, 8] } else { [400, 60] });
    }
}

#[test]
fn a_period_follows_the_last_one_unless_the_run_is_over_a_tenth_late() {
    let every = 100 * MINUTE;
    let record = Schedule::Every(every).record(None, Duration::ZERO, (0, 1), owner(1));
    for (since_last, rest) in [(90, 110), (100, 100), (110, 90), (111, 100)] {
        let mut last = StoredRecord::new(record.clone());
        last.left = last.left.saturating_sub(since_last * MINUTE);
        assert_eq!(Schedule::rest_of_period(every, Some(&last)), rest * MINUTE);
    }
}

#[test]
fn the_alert_waits_for_the_window_or_a_margin() {
    let cron = hourly(10 * MINUTE);
    let after_run = overdue::alert_after(None, Some(&cron), at(125), Some(at(60)));
    assert_eq!(after_run, Some(at(130)));
    assert_eq!(
        overdue::first_alert(None, Some(&cron), at(75)),
        Some(at(130))
    );
    assert_eq!(overdue::alert_after(None, None, at(0), None), None);

    for (period, after_success, first) in [(5, 10, 10), (120, 180, 60), (1440, 1800, 60)] {
        let period = Some(period * MINUTE);
        assert_eq!(
            overdue::alert_after(period, None, at(0), None),
            Some(at(after_success))
        );
        assert_eq!(overdue::first_alert(period, None, at(0)), Some(at(first)));
    }
}

#[test]
fn a_job_is_listed_as_overdue_a_minute_after_its_due_time_or_when_its_alert_fires() {
    let cron = Schedule::Cron(hourly(10 * MINUTE).at(at(60)).unwrap());
    assert_eq!(overdue::first_listed(cron, at(65)), Some(at(61)));
    assert_eq!(overdue::first_listed(cron, at(75)), Some(at(121)));
    assert_eq!(
        overdue::first_listed(Schedule::Every(DAY), at(0)),
        Some(at(60))
    );

    let of_cron =
        |now| overdue::is_outdated(&success(1, DAY, Some(at(60))), Duration::ZERO, at(now));
    assert_eq!([of_cron(61), of_cron(62)], [false, true]);
    let of_every = |hours| overdue::is_outdated(&success(1, hours * HOUR, None), DAY, at(0));
    assert_eq!([of_every(30), of_every(31)], [false, true]);
}

#[test]
fn only_the_third_crash_in_a_row_since_the_last_success_delays_a_job() {
    use RunOutcome::{DidNotFinish, Failed, Running};

    let count = |outcomes: &[_], success: Option<LastRun>| {
        let runs = runs(outcomes);
        Crashes::find(&runs, success.as_ref(), None, at(100)).map(|it| it.count)
    };
    assert_eq!(count(&[Running; 2], None), None);
    assert_eq!(count(&[Running, DidNotFinish, Running], None), Some(3));
    assert_eq!(count(&[Running, Running, Failed, Running], None), None);
    // The success is among the runs, or only its age is known.
    assert_eq!(count(&[Running; 6], Some(success(4, DAY, None))), Some(4));
    assert_eq!(
        count(&[Running; 6], Some(success(99, 2 * MINUTE, None))),
        Some(3)
    );
}

#[test]
fn a_delay_counts_from_the_latest_start_until_a_later_request() {
    for (crashes, shortest) in [(3, 1), (4, 4), (5, 16), (10, 16)] {
        let runs = runs(&vec![RunOutcome::Running; crashes]);
        let left = |request, now| Crashes::find(&runs, None, request, now).map(|it| it.left);

        let delay = left(None, at(100)).unwrap();
        assert!((shortest * MINUTE..shortest * MINUTE * 3 / 2).contains(&delay));
        assert_eq!(left(None, at(0)), Some(delay));
        assert_eq!(left(None, at(100) + delay / 2), Some(delay / 2));
        assert_eq!(left(None, at(100) + delay), None);
        assert_eq!(left(Some(at(99)), at(100)), Some(delay));
        assert_eq!(left(Some(at(101)), at(100)), None);
    }
}
