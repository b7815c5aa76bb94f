//! The tables and the goals.

use lock_benches::figures::{count, integer, rate, time};
use lock_benches::report::{Format, Report};
use lock_benches::results::{Results, print_table};

use super::scenario::Kind;
use super::workload::Outcome;

fn outcome(result: &Results<Outcome>) -> &Outcome {
    &result.rounds[0]
}

pub(super) fn print(title: &str, results: &[Results<Outcome>]) {
    let cell =
        |text: fn(&Outcome) -> String| move |result: &Results<Outcome>| text(outcome(result));
    print_table(
        title,
        results,
        &[
            ("capacity", &cell(|run| rate(run.capacity))),
            ("share of it in the surge", &cell(surge_shares)),
            (
                "successes afterwards",
                &cell(|run| count(run.recovered_share)),
            ),
            (
                "longest failed call",
                &cell(|run| time(run.longest_failure)),
            ),
            ("held locks lost", &cell(|run| integer(run.lost_locks))),
            ("median before", &cell(|run| time(run.median_before))),
            ("median afterwards", &cell(|run| time(run.median_after))),
            ("p99 afterwards", &cell(|run| time(run.p99_after))),
            ("notes", &cell(notes)),
        ],
    );
}

fn surge_shares(run: &Outcome) -> String {
    if run.surge_shares.is_empty() {
        return "–".to_owned();
    }
    let shares: Vec<_> = run.surge_shares.iter().copied().map(count).collect();
    shares.join(", then ")
}

fn notes(run: &Outcome) -> String {
    if run.scenario.has_job_and_leader {
        let (runs, periods, terms) = (run.job_runs, run.job_periods, run.terms);
        format!("job runs: {runs} in {periods} periods; leader terms: {terms}")
    } else if run.scenario.kind == Kind::Remember {
        format!("unconfirmed results: {}", run.unconfirmed_results)
    } else {
        String::new()
    }
}

enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

/// Checks the goals of one scenario. The first result must be this library's.
pub(super) fn check(report: &mut Report, title: &str, results: &[Results<Outcome>]) {
    use Goal::{AtLeast, AtMost};

    let mut check = |name: &str, format: Format, figure: fn(&Outcome) -> f64, goal: Goal| {
        let name = format!("{title}: {name}");
        let mut figures = report.compare(&name, format, results, |result| figure(outcome(result)));
        match goal {
            AtLeast(limit) => figures.at_least(limit),
            AtMost(limit) => figures.at_most(limit),
        };
    };
    let scenario = outcome(&results[0]).scenario;
    if scenario.is_surge() {
        let share = match scenario.kind {
            Kind::Plain if scenario.replicas >= 50 => 0.7,
            Kind::Plain => 0.9,
            _ => 0.8,
        };
        let lowest = |run: &Outcome| run.surge_shares.iter().copied().fold(f64::NAN, f64::min);
        check("share of the capacity", count, lowest, AtLeast(share));
        let limit = AtMost(scenario.wait.as_secs_f64() + 1.0);
        check(
            "longest failed call",
            time,
            |run| run.longest_failure,
            limit,
        );
    }
    // Other kinds have no baseline at the same load, and their calls can fail because a key is busy.
    if scenario.kind == Kind::Plain {
        check(
            "successes afterwards",
            count,
            |run| run.recovered_share,
            AtLeast(0.95),
        );
        let slowdown = |run: &Outcome| run.median_after / run.median_before;
        check(
            "median afterwards, relative to before",
            count,
            slowdown,
            AtMost(1.5),
        );
    }
    check(
        "held locks lost",
        integer,
        |run| run.lost_locks,
        AtMost(0.0),
    );
    if scenario.kind == Kind::Remember {
        check(
            "unconfirmed results",
            integer,
            |run| run.unconfirmed_results,
            AtMost(0.0),
        );
    }
    if scenario.has_job_and_leader {
        let runs = |run: &Outcome| run.job_runs / run.job_periods;
        check("job runs per period", count, runs, AtLeast(0.8));
        check("leader terms", integer, |run| run.terms, AtMost(1.0));
    }
}
