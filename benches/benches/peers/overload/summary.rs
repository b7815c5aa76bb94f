//! The tables and the goals.

use lock_benches::figures::{count, integer, rate, time};
use lock_benches::report::{Comparison, Format, Report};
use lock_benches::results::{Results, print_table};

use super::scenario::{Incident, Kind};
use super::workload::Outcome;

fn outcome(result: &Results<Outcome>) -> &Outcome {
    &result.rounds[0]
}

fn cell(text: fn(&Outcome) -> String) -> impl Fn(&Results<Outcome>) -> String {
    move |result| text(outcome(result))
}

pub(super) fn print(title: &str, results: &[Results<Outcome>]) {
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

pub(super) fn print_shared_server(title: &str, results: &[Results<Outcome>]) {
    print_table(
        title,
        results,
        &[
            ("successes", &cell(|run| count(run.incident_share))),
            ("median", &cell(|run| time(run.median_during))),
            ("p99", &cell(|run| time(run.p99_during))),
            ("held locks lost", &cell(|run| integer(run.lost_locks))),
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

/// The goals of one scenario.
pub(super) struct Goals<'a> {
    report: &'a mut Report,
    title: &'a str,
    results: &'a [Results<Outcome>],
}

impl<'a> Goals<'a> {
    /// The first result must be this library's.
    pub(super) const fn new(
        report: &'a mut Report,
        title: &'a str,
        results: &'a [Results<Outcome>],
    ) -> Self {
        Self {
            report,
            title,
            results,
        }
    }

    pub(super) fn check_all(&mut self) {
        match outcome(&self.results[0]).scenario.incident {
            Incident::Surge(_) => {
                let lowest =
                    |run: &Outcome| run.surge_shares.iter().copied().fold(f64::NAN, f64::min);
                self.compare("share of the capacity", count, lowest)
                    .at_least(0.6);
            }
            Incident::Neighbour(_) => {
                self.compare("successes", count, |run| run.incident_share)
                    .at_least(1.0);
            }
            Incident::Pause(_) | Incident::Reset => {}
        }
        self.compare("held locks lost", integer, |run| run.lost_locks)
            .at_most(0.0);
        self.check_recovery();
    }

    pub(super) fn check_recovery(&mut self) {
        self.compare("successes afterwards", count, |run| run.recovered_share)
            .at_least(0.95);
        // Other kinds have no baseline at the same load.
        if outcome(&self.results[0]).scenario.kind == Kind::Plain {
            let slowdown = |run: &Outcome| run.median_after / run.median_before;
            self.compare("median afterwards, relative to before", count, slowdown)
                .at_most(1.5);
        }
    }

    fn compare(
        &mut self,
        name: &str,
        format: Format,
        figure: fn(&Outcome) -> f64,
    ) -> Comparison<'_> {
        let name = format!("{}: {name}", self.title);
        self.report.compare(&name, format, self.results, |result| {
            figure(outcome(result))
        })
    }
}
