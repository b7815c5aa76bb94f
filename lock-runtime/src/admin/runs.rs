//! The recent runs of a job, as `inspect` and `list` show them.

use std::time::{Duration, SystemTime};

use super::Inspection;
use super::listing::owner_name;
use crate::node::{Header, MAX_RUNS, Run, RunList, RunOutcome};
use crate::quorum::Crashes;
use crate::util::fmt::{HumanDuration, Table, Utc};
use crate::util::wall_clock::span;

impl Inspection {
    /// Merges the nodes' runs, except for the failures that a later success has made obsolete.
    pub(super) fn current_runs(&self, lists: &[RunList]) -> Vec<Run> {
        let lists = lists.iter().filter(|list| self.is_current(list));
        Run::merge(lists.map(|list| list.runs.clone()).collect())
    }

    fn is_current(&self, list: &RunList) -> bool {
        !self.last_run.iter().any(|it| list.precedes(&it.owner))
    }

    /// The lock and the last-run record show what has become of a run whose end is missing.
    pub(super) fn outcome_of(&self, run: &Run) -> RunOutcome {
        let mut holders = self.nodes.iter().flat_map(|node| &node.holder);
        if run.has_ended() {
            run.outcome
        } else if self.last_run.iter().any(|it| it.owner == run.owner) {
            RunOutcome::Succeeded
        } else if holders.any(|it| it.owner == run.owner) {
            RunOutcome::Running
        } else {
            RunOutcome::DidNotFinish
        }
    }

    /// Adds the merged `runs`, and what the headers of the nodes' `lists` say.
    pub(super) fn add_runs(&mut self, runs: Vec<Run>, lists: &[RunList], now: SystemTime) {
        for mut run in runs {
            (run.outcome, run.age) = (self.outcome_of(&run), span(run.started, now));
            self.runs.push(run);
        }

        let lists = lists.iter().filter(|list| self.is_current(list));
        let headers: Vec<_> = lists.filter_map(|list| list.header.as_ref()).collect();
        let success = self.last_run.as_ref();
        // A job that stores no success has named it in its header, so no clock is needed.
        let success = success.filter(|it| !headers.contains(&&Header::after(Some(&it.owner))));
        let since = Run::since_success(&self.runs, success, now).iter();
        self.runs_since_success = since
            .take_while(|run| run.outcome != RunOutcome::Succeeded)
            .count();

        if headers.iter().any(|it| matches!(it, Header::After(_))) {
            self.max_runs = 1;
        }
        self.is_job |= !self.runs.is_empty() || !headers.is_empty();
        let first_overdue = headers.iter().filter_map(|header| match header {
            Header::Scheduled { overdue, .. } => Some(*overdue),
            Header::After(_) => None,
        });
        if let Some(first) = first_overdue.max() {
            self.add_schedule(first, now);
        }
    }

    /// Adds the age of a request for a run, and the delay after crashes, which such a request lifts.
    pub(super) fn add_request(&mut self, age: Option<Duration>, now: SystemTime) {
        self.run_requested = age;
        if !self.is_scheduled || !self.runs.iter().all(Run::has_ended) {
            return;
        }
        // Only a job with `cron` takes a request, and its runs have a tick.
        let has_tick = self.runs.first().is_some_and(|run| run.tick.is_some());
        let request_age = self.run_requested.filter(|_| has_tick);
        let requested_at = request_age.and_then(|age| now.checked_sub(age));
        let crashes = Crashes::find(&self.runs, self.last_run.as_ref(), requested_at, now);
        self.delay = crashes.map(|it| it.left);

        if let Some(last_run) = self.last_run.as_mut().filter(|it| it.due_in.is_some()) {
            last_run.due_in = last_run.due_in.max(self.delay);
        }
    }

    pub(super) fn delay_text(&self) -> Option<String> {
        let left = HumanDuration(self.delay?);
        Some(format!(
            "delayed after crashes, so `repeat` may run it again in {left}"
        ))
    }

    /// Describes what has happened since the last success: the failed runs, a stopped one, and one that is running.
    pub(super) fn since_success(&self) -> Vec<String> {
        let since = || self.runs.iter().take(self.runs_since_success);
        let began = |run: &Run| {
            let (age, holder) = (HumanDuration(run.age), owner_name(&run.owner));
            format!("started {age} ago on {holder}")
        };
        let has_failed = |run: &&Run| run.has_ended() && run.outcome != RunOutcome::Stopped;

        let mut parts = Vec::new();
        if let Some(last) = since().find(has_failed) {
            let latest = match since().filter(has_failed).count() {
                _ if self.max_runs == 1 => "latest failed run".to_owned(),
                1 => "1 failed run, the latest".to_owned(),
                count if self.runs_since_success == MAX_RUNS => {
                    format!("at least {count} failed runs, the latest")
                }
                count => format!("{count} failed runs, the latest"),
            };
            parts.push(format!("{latest} {}: {}", began(last), last.outcome));
        }
        if let Some(run) = since()
            .next()
            .filter(|it| it.outcome == RunOutcome::Stopped)
        {
            parts.push(format!("a run that {} was stopped", began(run)));
        }
        parts.extend(self.delay_text());
        if let Some(run) = since().find(|run| !run.has_ended()) {
            parts.push(format!("running for {}", HumanDuration(run.age)));
        }
        parts
    }

    pub(super) fn run_table(&self) -> Table<5> {
        let mut table = Table::with_header(["due", "started", "took", "holder", "outcome"]);
        for run in &self.runs {
            let due = match (run.due, run.tick) {
                (Some(due), _) => Utc(due).to_string(),
                (None, tick) => format!("tick {}", tick.unwrap_or_default()),
            };
            let took = match run.duration {
                Some(duration) => HumanDuration(duration).to_string(),
                None if run.has_ended() => "-".to_owned(),
                None => format!("{} so far", HumanDuration(run.age)),
            };
            let (started, holder) = (Utc(run.started).to_string(), owner_name(&run.owner));
            table.push([due, started, took, holder, run.outcome.to_string()]);
        }
        table
    }
}
