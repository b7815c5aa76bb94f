//! A job's recent runs, which are stored format 11. They are for operators, and for the delay after
//! [crashes](crate::schedule::Crashes), which is the only decision that depends on them.
//!
//! After its optional [header](super::run_list), the value has one line for each run, with the oldest first:
//!
//! ```text
//! 1 <id> <tick> <due> <start> <duration> <outcome> <label>
//! ```
//!
//! `1` is the version, and the id is the 32 digits of the holder's owner token. The due time and the start are Unix times,
//! and all times are in milliseconds. `-` stands for a missing number. The holder's label can be empty or contain spaces.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::error::LastRun;
use crate::token::LockOwner;
use crate::util::wall_clock::span;

pub(crate) const MAX_RUNS: usize = 10;

/// The state of a job's run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunOutcome {
    /// The run has not ended, and holds its lock.
    Running,
    /// The job has succeeded.
    Succeeded,
    /// The job returned an error, its transaction failed, or an inner job has not finished.
    Failed,
    /// The job panicked.
    Panicked,
    /// The run was cancelled because it exceeded `max_hold`.
    ExceededMaxHold,
    /// A shutdown, a pause or the caller stopped the run. That does not count as a failure.
    Stopped,
    /// The lock expired, or was taken from the run.
    LostLock,
    /// The run recorded no end, and no longer holds its lock. This is how a crash looks.
    DidNotFinish,
}

/// Each outcome with its name and its text.
const OUTCOMES: [(RunOutcome, &str, &str); 8] = [
    (RunOutcome::Running, "running", "running"),
    (RunOutcome::Succeeded, "succeeded", "succeeded"),
    (RunOutcome::Failed, "failed", "failed"),
    (RunOutcome::Panicked, "panicked", "panicked"),
    (RunOutcome::ExceededMaxHold, "max_hold", "exceeded max_hold"),
    (RunOutcome::Stopped, "stopped", "stopped"),
    (RunOutcome::LostLock, "lost", "lost its lock"),
    (RunOutcome::DidNotFinish, "unfinished", "did not finish"),
];

impl RunOutcome {
    /// Returns a machine-readable name: `running`, `succeeded`, `failed`, `panicked`, `max_hold`, `stopped`, `lost` or
    /// `unfinished`.
    #[must_use]
    pub fn name(self) -> &'static str {
        OUTCOMES[self as usize].1
    }
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(OUTCOMES[*self as usize].2)
    }
}

/// One of the last ten runs of a job. Its times come from the clock of the process that ran it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// The holder, whose [label](LockOwner::label) names the process.
    pub owner: LockOwner,
    /// The run's tick, which is the due time in Unix milliseconds with `cron`. `None` with `every`.
    pub tick: Option<u64>,
    /// When the run was due. `None` if its tick is a plain number.
    pub due: Option<SystemTime>,
    /// When the job's function started.
    pub started: SystemTime,
    /// How long ago that was.
    pub age: Duration,
    /// How long the run took. `None` if it has recorded no end.
    pub duration: Option<Duration>,
    /// How the run ended. Its error is only in the holder's log.
    pub outcome: RunOutcome,
}

/// Returns the part of an owner token that identifies its run.
pub(crate) fn run_id(owner: &LockOwner) -> String {
    format!("{:.32}", owner.to_string())
}

impl Run {
    pub(crate) fn has_ended(&self) -> bool {
        self.outcome != RunOutcome::Running
    }

    pub(crate) fn line(&self) -> String {
        let text = |number: Option<u128>| number.map_or("-".to_owned(), |it| it.to_string());
        let unix = |time| span(UNIX_EPOCH, time).as_millis();
        format!(
            "1 {} {} {} {} {} {} {}",
            run_id(&self.owner),
            text(self.tick.map(u128::from)),
            text(self.due.map(unix)),
            unix(self.started),
            text(self.duration.map(|it| it.as_millis())),
            self.outcome.name(),
            self.owner.label().unwrap_or_default(),
        )
    }

    /// Parses a stored value, and leaves out the lines that are not runs. The reader sets their ages.
    pub(crate) fn read_all(value: &[u8]) -> Vec<Self> {
        let text = str::from_utf8(value).unwrap_or_default();
        text.lines().filter_map(Self::read).take(MAX_RUNS).collect()
    }

    /// Merges the runs of several nodes, each with the oldest first. Returns the last ten, with the newest first.
    ///
    /// They keep the order in which the nodes stored them. Their start times, which come from different clocks, decide
    /// only where the nodes disagree or have no run in common.
    pub(crate) fn merge(mut nodes: Vec<Vec<Self>>) -> Vec<Self> {
        let mut merged = Vec::new();
        while merged.len() < MAX_RUNS {
            let has_successor = |run: &Self| {
                let mut older = nodes.iter().flat_map(|runs| runs.iter().rev().skip(1));
                older.any(|it| it.owner == run.owner)
            };
            let last_runs = nodes.iter().filter_map(|runs| runs.last());
            let newest = last_runs.max_by_key(|run| (!has_successor(run), run.started));
            let Some(owner) = newest.map(|run| run.owner.clone()) else {
                break;
            };

            let copies = nodes
                .iter_mut()
                .flat_map(|runs| runs.extract_if(.., |it| it.owner == owner));
            merged.extend(copies.max_by_key(|it| (it.has_ended(), it.duration)));
        }
        merged
    }

    /// Returns the runs that began after the last success. `runs` has the newest first. Clocks are compared only if the
    /// successful run is not among them.
    pub(crate) fn since_success<'a>(
        runs: &'a [Self],
        success: Option<&LastRun>,
        now: SystemTime,
    ) -> &'a [Self] {
        let Some(success) = success else {
            return runs;
        };
        let own = runs.iter().position(|run| run.owner == success.owner);
        let is_earlier = |run: &Self| span(run.started, now) > success.age;
        let end = own.or_else(|| runs.iter().position(is_earlier));
        &runs[..end.unwrap_or(runs.len())]
    }

    fn read(line: &str) -> Option<Self> {
        let words: Vec<_> = line.splitn(8, ' ').collect();
        let ["1", id, tick, due, started, duration, outcome, label] = words[..] else {
            return None;
        };
        let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
        let time = |text: &str| UNIX_EPOCH.checked_add(millis(text)?);
        let owner = [id, label].join(if label.is_empty() { "" } else { " " });
        Some(Self {
            owner: LockOwner(owner.as_bytes().into()),
            tick: tick.parse().ok(),
            due: time(due),
            started: time(started)?,
            age: Duration::ZERO,
            duration: millis(duration),
            outcome: OUTCOMES.iter().find(|it| it.1 == outcome)?.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Each run has a random start. Each of three nodes has lost it (0), has only its start (1), or has its end (2).
        #[test]
        fn merged_runs_keep_the_order_of_each_node_and_any_end(history in vec((0..99_u64, [1..3_u8, 0..3_u8, 0..3_u8]), 0..=MAX_RUNS + 3)) {
            let copy = |id: usize, state: u8| {
                let outcome = if state == 2 { "5 failed" } else { "- running" };
                Run::read(&format!("1 {id:032} - - {} {outcome} ", history[id].0)).filter(|_| state > 0)
            };
            let ids = || 0..history.len();
            let nodes = (0..3).map(|node| ids().filter_map(|id| copy(id, history[id].1[node])).collect());
            let mut nodes: Vec<Vec<Run>> = nodes.collect();

            let best = |id: usize| copy(id, *history[id].1.iter().max()?);
            let expected: Vec<_> = ids().rev().take(MAX_RUNS).filter_map(best).collect();
            for _ in 0..3 {
                nodes.rotate_left(1);
                prop_assert_eq!(&Run::merge(nodes.clone()), &expected);
            }
        }

        #[test]
        fn runs_that_no_node_has_together_are_merged_by_their_start(mut starts in vec(0..99_u64, 0..MAX_RUNS)) {
            let node = |(id, start)| Run::read_all(format!("1 {id:032} - - {start} - running ").as_bytes());
            let merged = Run::merge(starts.iter().enumerate().map(node).collect());
            starts.sort_by(|one, other| other.cmp(one));
            let expected = starts.iter().map(|it| UNIX_EPOCH + Duration::from_millis(*it));
            prop_assert!(merged.iter().map(|run| run.started).eq(expected));
        }
    }

    #[test]
    fn a_run_reads_back_with_each_outcome_and_label() {
        let longest = "ж".repeat(64);
        for (position, (outcome, ..)) in OUTCOMES.into_iter().enumerate() {
            assert_eq!(outcome as usize, position);
            for label in ["", " web-1 pid 7", " a\\b \u{202e}", &format!(" {longest}")] {
                let owner = format!("{}{label}", "5f".repeat(16));
                let run = Run {
                    owner: LockOwner(owner.as_bytes().into()),
                    tick: Some(u64::MAX),
                    due: None,
                    started: UNIX_EPOCH + Duration::from_millis(1_800_000_000_123),
                    age: Duration::ZERO,
                    duration: Some(Duration::from_millis(u64::MAX)),
                    outcome,
                };
                let line = run.line();
                assert!((line.len() + 1) * (MAX_RUNS + 1) < 4096, "{line}");
                assert_eq!(Run::read_all(line.as_bytes()), [run]);
            }
        }
    }

    #[test]
    fn other_lines_are_left_out() {
        let run = "1 5f - - 7 - running ";
        let value =
            format!("2 5f - - 7 - running \n1 5f\n1 5f - - x - running \n1 5f - - 7 - new \n{run}");
        assert_eq!(Run::read_all(value.as_bytes()).len(), 1);
        assert_eq!(Run::read_all(b"\xff"), []);
    }
}
