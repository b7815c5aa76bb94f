//! The recent runs of a job, as `inspect` and `list` show them.

use std::time::{Duration, SystemTime};

use super::Inspection;
use super::listing::owner_name;
use crate::node::{MAX_RUNS, Run, RunOutcome};
use crate::quorum::Crashes;
use crate::util::fmt::{HumanDuration, Table, Utc};
use crate::util::wall_clock::span;

/// How far the clocks of the nodes and of the processes may differ, when a run's age is compared with that of a success.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

impl Inspection {
    /// Adds the recent runs. The lock and the last-run record show what has become of a run whose end is missing.
    pub(super) fn add_runs(&mut self, runs: Vec<Run>, now: SystemTime) {
        for mut run in runs {
            let mut holders = self.nodes.iter().flat_map(|node| &node.holder);
            let has_succeeded = self.last_run.iter().any(|it| it.owner == run.owner);
            if !run.has_ended() && has_succeeded {
                run.outcome = RunOutcome::Succeeded;
            } else if !run.has_ended() && holders.all(|it| it.owner != run.owner) {
                run.outcome = RunOutcome::DidNotFinish;
            }
            run.age = span(run.started, now);
            self.runs.push(run);
        }
        if self.runs.iter().all(Run::has_ended) {
            self.add_delay(now);
        }
    }

    fn add_delay(&mut self, now: SystemTime) {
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

    /// Describes what has happened since the last success: the failed runs, and one that is running.
    pub(super) fn since_success(&self) -> Vec<String> {
        // A version that writes no recent runs can have succeeded later than all of them.
        let success_age = self.last_run.as_ref().map_or(Duration::MAX, |it| it.age);
        let since = self.runs.iter().take_while(|run| {
            run.outcome != RunOutcome::Succeeded
                && run.age.saturating_sub(CLOCK_MARGIN) <= success_age
        });
        let (failed, running): (Vec<_>, Vec<_>) = since.partition(|run| run.has_ended());

        let mut parts = Vec::new();
        if let Some(last) = failed.first() {
            let count = match failed.len() {
                1 => "1 failed run".to_owned(),
                count if count + running.len() < MAX_RUNS => format!("{count} failed runs"),
                count => format!("at least {count} failed runs"),
            };
            let (age, holder) = (HumanDuration(last.age), owner_name(&last.owner));
            let latest = format!("the latest started {age} ago on {holder}: {}", last.outcome);
            parts.push(format!("{count}, {latest}"));
        }
        parts.extend(self.delay_text());
        if let Some(run) = running.first() {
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
