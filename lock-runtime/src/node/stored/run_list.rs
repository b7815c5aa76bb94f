//! The value that holds a job's [recent runs](super::runs), and its updates. Before the runs, it can have one header, which
//! is stored format 13:
//!
//! ```text
//! 1 @scheduled <hash of the schedule> <Unix time in milliseconds>
//! 1 @after <id>
//! ```
//!
//! An [announcement](super::announcement) can follow the header. A leader has only that line, so version 0.7 does not take it
//! for a job.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::announcement::Announced;
use super::runs::{MAX_RUNS, Run, RunOutcome, run_id};
use crate::token::LockOwner;
use crate::util::wall_clock::span;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    /// `repeat` has scheduled the job. Only an announcement replaces the header, after a success or with another schedule.
    Scheduled {
        schedule: u64,
        /// When the job is overdue if it does not succeed with this schedule.
        overdue: SystemTime,
    },
    /// The job stores only its latest run without a success. That follows the success with this id, which is `-` for none.
    After(String),
}

impl Header {
    pub(crate) fn after(success: Option<&LockOwner>) -> Self {
        Self::After(success.map_or_else(|| "-".to_owned(), run_id))
    }

    pub(crate) fn line(&self) -> String {
        match self {
            Self::Scheduled { schedule, overdue } => {
                let overdue = span(UNIX_EPOCH, *overdue).as_millis();
                format!("1 @scheduled {schedule} {overdue}")
            }
            Self::After(id) => format!("1 @after {id}"),
        }
    }

    fn read(line: &str) -> Option<Self> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["1", "@scheduled", schedule, overdue] => Some(Self::Scheduled {
                schedule: schedule.parse().ok()?,
                overdue: UNIX_EPOCH.checked_add(Duration::from_millis(overdue.parse().ok()?))?,
            }),
            ["1", "@after", id] => Some(Self::After(id.to_owned())),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RunsUpdate {
    /// A run to add, or whose end to record.
    pub(crate) run: Option<Run>,
    pub(crate) header: Option<Header>,
    /// Whether the header's deadline counts from a success, so that it replaces an earlier one of the same schedule.
    pub(crate) postpones: bool,
    pub(crate) announced: Option<Announced>,
    /// The owner in the last-run record. That run has succeeded, even if its end was not written.
    pub(crate) success: Option<LockOwner>,
    /// The minimum TTL of the value.
    pub(crate) ttl: Duration,
}

impl RunsUpdate {
    pub(crate) fn leaves_out_successes(&self) -> bool {
        matches!(self.header, Some(Header::After(_)))
    }
}

/// The recent runs of a job on one node, with the oldest first.
#[derive(Debug, Default)]
pub(crate) struct RunList {
    pub(crate) header: Option<Header>,
    pub(crate) announced: Option<Announced>,
    pub(crate) runs: Vec<Run>,
}

impl RunList {
    pub(crate) fn read(value: &[u8]) -> Self {
        let lines = || str::from_utf8(value).unwrap_or_default().lines();
        Self {
            header: lines().next().and_then(Header::read),
            announced: lines().find_map(Announced::read),
            runs: Run::read_all(value),
        }
    }

    pub(crate) fn text(&self) -> String {
        let header = self.header.iter().map(Header::line);
        let header = header.chain(self.announced.iter().map(Announced::line));
        let lines: Vec<_> = header.chain(self.runs.iter().map(Run::line)).collect();
        lines.join("\n")
    }

    /// Whether it has only runs without a success, all of which precede the success of `owner`.
    pub(crate) fn precedes(&self, owner: &LockOwner) -> bool {
        matches!(&self.header, Some(Header::After(id)) if *id != run_id(owner))
            && self.runs.iter().all(|run| run.owner != *owner)
    }

    /// Does what `update_runs.lua` does on a server.
    pub(crate) fn apply(&mut self, update: &RunsUpdate) {
        use Header::{After, Scheduled};

        // A key that passes between a job and a leader forgets what it was.
        if update.announced.as_ref().is_some_and(|it| it.job.is_none()) {
            *self = Self::default();
        }
        self.announced
            .take_if(|it| it.job.is_none() && update.run.is_some());

        let keeps_header = match (&self.header, &update.header) {
            (
                Some(Scheduled {
                    schedule: old,
                    overdue: earlier,
                }),
                Some(Scheduled { schedule, overdue }),
            ) if update.run.is_none() => {
                old == schedule && !(update.postpones && earlier < overdue)
            }
            // A run of a replica that is about to be replaced must not bring back its schedule.
            (Some(Scheduled { .. }), _) => true,
            // An operator's clearing concerns only a job that already has such a header.
            (None, Some(After(_))) if update.run.is_none() => true,
            (Some(After(old)), Some(After(id))) if old != id => {
                self.runs.clear();
                false
            }
            // These runs precede a success that they do not include.
            (None, Some(After(id)))
                if id != "-" && self.runs.iter().all(|it| run_id(&it.owner) != *id) =>
            {
                self.runs.clear();
                false
            }
            _ => false,
        };
        if !keeps_header {
            self.header.clone_from(&update.header);
        }
        self.announced = update.announced.clone().or(self.announced.take());

        for run in &mut self.runs {
            if !run.has_ended() && update.success.as_ref() == Some(&run.owner) {
                run.outcome = RunOutcome::Succeeded;
            }
        }
        if let Some(run) = &update.run {
            match self.runs.iter_mut().find(|it| it.owner == run.owner) {
                Some(known) if run.has_ended() => known.clone_from(run),
                Some(_) => {}
                None => self.runs.push(run.clone()),
            }
        }
        let keeps_latest = matches!(self.header, Some(After(_)));
        let kept = if keeps_latest { 1 } else { MAX_RUNS };
        self.runs.drain(..self.runs.len().saturating_sub(kept));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_does_not_replace_the_header_of_another_schedule() {
        let mut list = RunList::read(b"1 @scheduled 1 9");
        let run = format!("1 @scheduled 2 9\n1 {:032} - - 7 5 failed web", 1);
        let mut run = RunList::read(run.as_bytes());
        list.apply(&RunsUpdate {
            run: run.runs.pop(),
            header: run.header,
            ..RunsUpdate::default()
        });
        let text = list.text();
        assert!(text.starts_with("1 @scheduled 1 9\n1 0"), "{text}");
    }
}
