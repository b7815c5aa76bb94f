use std::time::UNIX_EPOCH;

use super::*;
use crate::schedule::CatchUpWindow;

const MINUTE: Duration = Duration::from_mins(1);

/// Times are in milliseconds since the start of the minute in which the run has failed.
struct Case {
    name: &'static str,
    is_cron: bool,
    now: u64,
    attempts_left: u32,
    wait_after: Option<u64>,
    until: u64,
    takeover: u64,
    /// `None` stands for the end of the window, on the wall clock.
    wake: Option<u64>,
}

const FIRST_OF_THREE: Case = Case {
    name: "the first of three attempts",
    is_cron: true,
    now: 0,
    attempts_left: 2,
    wait_after: Some(1300),
    until: 20_000,
    takeover: 300,
    wake: Some(20_000),
};

const LAST: Case = Case {
    name: "the last attempt",
    now: 40_000,
    attempts_left: 0,
    until: 60_050,
    takeover: 61_300,
    wake: None,
    ..FIRST_OF_THREE
};

const CASES: &[Case] = &[
    FIRST_OF_THREE,
    LAST,
    Case {
        name: "so many attempts that the others' head start is longer",
        attempts_left: 599,
        until: 100,
        wake: Some(300),
        ..FIRST_OF_THREE
    },
    Case {
        name: "the last attempt, before a gap between two windows",
        wait_after: None,
        takeover: 40_300,
        ..LAST
    },
    Case {
        name: "the last attempt, after the end of its window",
        now: 60_100,
        until: 60_150,
        takeover: 60_400,
        ..LAST
    },
    Case {
        name: "the first attempt of a period",
        is_cron: false,
        ..FIRST_OF_THREE
    },
    Case {
        name: "the last attempt of a period",
        is_cron: false,
        until: 60_000,
        takeover: 40_300,
        wake: Some(60_000),
        ..LAST
    },
];

#[test]
fn each_failed_run_has_its_delay_and_its_next_call() {
    let start = Instant::now();
    let at = |millis| start + Duration::from_millis(millis);
    let window = CatchUpWindow {
        due: UNIX_EPOCH,
        closes: UNIX_EPOCH + MINUTE,
        next: UNIX_EPOCH + MINUTE,
        after_next: UNIX_EPOCH + 2 * MINUTE,
    };

    for case in CASES {
        let failed = FailedRun {
            schedule: if case.is_cron {
                Schedule::Cron(window)
            } else {
                Schedule::Every(MINUTE)
            },
            now: at(case.now),
            end: start + MINUTE,
            attempts_left: case.attempts_left,
            head_start: Duration::from_millis(300),
            wait_after: case.wait_after.map(Duration::from_millis),
        };
        let (retry_delay, wake) = failed.delay_and_wake();

        let name = case.name;
        assert_eq!(retry_delay.until, at(case.until), "{name}");
        assert_eq!(retry_delay.takeover, at(case.takeover), "{name}");
        assert_eq!(retry_delay.retries_until, Some(failed.end), "{name}");
        let expected = case.wake.map(at).map_or(Wake::Due(window.closes), Wake::At);
        assert_eq!(wake, expected, "{name}");
    }
}
