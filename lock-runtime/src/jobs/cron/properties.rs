//! Which ambiguous expressions are rejected, and what their errors suggest.

use super::*;

#[test]
fn a_bare_star_is_rejected_below_single_values_or_a_step() {
    for (text, is_rejected) in [
        ("* 3 * * *", true),
        ("* 3,15 * * *", true),
        ("* 9-17,20 * * *", true),
        ("* */2 * * *", true),
        ("* 9-17/2 * * *", true),
        ("0 * 3 * * *", true),
        ("* 0 3 * * *", true),
        ("* */5 * * * *", true),
        ("* 0-29 3 * * *", true),
        ("* */1 3 * * ? *", true),
        ("* * * * *", false),
        ("* * * * * *", false),
        ("* 9-17 * * *", false),
        ("* 22-2,9-17/1 * * *", false),
        ("* * 9-17 * * *", false),
        ("* * 1 1 *", false),
        ("0 * * * MON", false),
        ("*/1 3 * * *", false),
        ("0-59 3 * * *", false),
    ] {
        assert_eq!(text.parse::<Cron>().is_err(), is_rejected, "{text}");
    }
}

#[test]
fn two_day_fields_are_rejected_if_the_seconds_are_zero() {
    for (text, is_rejected) in [
        ("0 0 9 1-7 * MON", true),
        ("00 0 9 L * FRI", true),
        ("0 0 9 1-7 * MON *", true),
        ("0 0 9 1,* * MON", true),
        ("0 9 13 * FRI", false),
        ("0 0 9 1-7 * +MON", false),
        ("30 0 9 13 * FRI", false),
        ("0 0 9 ? * MON", false),
        ("0 0 9 *,1 * MON", false),
        ("0 0 9 1-7 * *", false),
    ] {
        assert_eq!(text.parse::<Cron>().is_err(), is_rejected, "{text}");
    }
}

#[test]
fn a_range_of_seven_days_is_rejected_beside_a_weekday() {
    for (text, is_rejected) in [
        ("30 5 1-7 * MON", true),
        ("30 5 25-31 3,10 0", true),
        ("30 5 1-7,15-21 * MON", true),
        ("10 30 5 08-14 * MON-FRI", true),
        ("30 5 1-7 * +MON", false),
        ("30 5 1-7/1 * MON", false),
        ("30 5 1-6 * MON", false),
        ("30 5 1-8 * MON", false),
        ("30 5 1-7 * *", false),
        ("30 5 1-7 * ?", false),
    ] {
        assert_eq!(text.parse::<Cron>().is_err(), is_rejected, "{text}");
    }
}

mod slow {
    use std::time::Duration;

    use croner::parser::{CronParser, FixedTimeRule};

    use super::*;

    const SECONDS: [&str; 7] = ["", "0", "00", "30", "*", "*/1", "*/90"];
    const MINUTES: [&str; 7] = ["*", "0", "15,45", "10-20", "*/1", "4/10", "*/90"];
    const HOURS: [&str; 8] = ["*", "2", "2,14", "1-3", "1-3,7", "*/1", "*/2", "2-20/36"];
    const DAYS: [&str; 9] = ["*", "?", "*,1", "1,*", "1-7", "*/2", "*/45", "L", "15W"];
    const WEEKDAYS: [&str; 12] = [
        "*", "?", "SUN", "+SUN", "+1", "0", "2-6", "0-7/2", "*/2", "*/14", "MON#2", "5L",
    ];

    /// Every time of day with a few dates, and every date with a few times of day.
    fn expressions() -> Vec<String> {
        let times = product(&product(&SECONDS, &MINUTES), &HOURS);
        let dates = product(&product(&DAYS, &["*"]), &WEEKDAYS);
        [
            product(&times, &["* * *", "25-31 * SUN", "*/2 3,10 1"]),
            product(&["30 2", "0 30 2", "5 30 2", "* 30 2", "0 * 2"], &dates),
        ]
        .concat()
    }

    fn product(starts: &[impl fmt::Display], ends: &[impl fmt::Display]) -> Vec<String> {
        let with_ends = |start| ends.iter().map(move |end| format!("{start} {end}"));
        starts.iter().flat_map(with_ends).collect()
    }

    /// Parses an expression as the versions that accepted it did.
    fn unchecked(text: &str) -> Cron {
        let parser = CronParser::builder()
            .sloppy_ranges(true)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        Cron {
            pattern: Arc::new(parser.parse(text).expect(text)),
            zone: TimeZone::UTC,
            has_own_zone: false,
        }
    }

    /// Samples the due times around both changes of daylight saving time, and on the days that follow them.
    fn due_times(cron: Cron) -> Vec<Option<SystemTime>> {
        let cron = cron.zone("Europe/Berlin").expect("a zone");
        let steps = [Duration::from_secs(1_201), Duration::from_hours(71)];

        let mut times = Vec::new();
        for start in ["2025-03-30T00:00:00Z", "2025-10-26T00:00:00Z"] {
            let start = humantime::parse_rfc3339(start).expect("a time");
            for step in steps {
                times.extend((0..8).map(|count| cron.next_after(start + step * count)));
            }
        }
        times
    }

    /// Returns the quoted expressions that follow `advice`.
    fn suggestions<'a>(error: &'a str, advice: &str) -> Vec<&'a str> {
        let quoted = |rest: &'a str| rest.strip_prefix(" \"")?.split('"').next();
        error.split(advice).skip(1).filter_map(quoted).collect()
    }

    #[test]
    fn every_suggestion_is_accepted_and_the_first_keeps_the_due_times() {
        let mut rejected = 0;
        for text in expressions() {
            let error = match text.parse::<Cron>() {
                Err(error) if !error.0.contains("never due") => error.0,
                _ => continue,
            };
            rejected += 1;

            for suggestion in suggestions(&error, "write") {
                assert_eq!(suggestion.parse::<Cron>().err(), None, "{error}");
            }

            let kept = suggestions(&error, "to keep the due times of a deployed job, write");
            let kept = kept.first().expect(&error).parse().expect(&error);
            assert!(due_times(kept) == due_times(unchecked(&text)), "{error}");
        }
        assert!(rejected > 1_000, "{rejected}");
    }
}
