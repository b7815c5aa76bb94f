//! Derives an [`Inspection`] from a [`Reading`]. These functions are pure.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use super::reading::Reading;
use super::{Announcement, Doubt, Inspection, LockStatus, ReceiptKind, StoredResult};
use crate::database::receipt::{Done, Receipt, Stored};
use crate::error::LastRun;
use crate::key::LockKey;
use crate::node::{
    self, Content, Header, Kind, MAX_RUNS, Run, RunList, RunOutcome, StoredRecord, latest,
};
use crate::quorum::rules::votes::majority;
use crate::schedule::{Crashes, overdue};
use crate::util::wall_clock::{after, span};

/// After how long without an announcement or a run a job or a leader counts as removed.
const ABSENT_AFTER: Duration = Duration::from_mins(15);

impl Reading {
    /// `ages` is false for in-memory nodes, on which announcements are not repeated.
    pub(super) fn derive(self, key: LockKey, now: SystemTime, ages: bool) -> Inspection {
        let runs = self.runs(now);
        let delay = self.delay(&runs, now);
        let on_nodes = self.last_run().map(|last| LastRun {
            due_in: last.due_in.map(|it| it.max(delay.unwrap_or_default())),
            ..last
        });
        let receipt = self.receipt_kind();
        let has_record = self.states.iter().any(|state| state.record.is_some());
        let has_runs = !runs.is_empty() || self.headers().next().is_some();
        let keeps_latest = self
            .lists
            .iter()
            .any(|it| matches!(it.header, Some(Header::After(_))));
        let last_run = self.missed_success().or(on_nodes);
        let announced_due = self
            .first_overdue()
            .and_then(|it| it.checked_sub(overdue::CRON_MARGIN));
        let announcement = self.announcement(&runs, ages.then_some(now));
        // A key that has passed from a job to a leader still has the job's records.
        let is_leader = announcement.iter().any(|it| it.schedule.is_none());
        Inspection {
            key,
            is_job: !is_leader && (has_record || has_runs || receipt == Some(ReceiptKind::JobRun)),
            is_scheduled: self.first_overdue().is_some(),
            is_overdue: self.is_overdue(now),
            runs_since_success: self.runs_since_success(&runs, now),
            max_runs: if keeps_latest { 1 } else { MAX_RUNS },
            announcement,
            next_due: last_run
                .as_ref()
                .filter(|_| !is_leader)
                .and_then(|it| announced_due.max(Some(it.next_due?))),
            last_run,
            runs,
            delay,
            result: self.result(),
            doubt: self.doubt(),
            receipt,
            run_requested: self.request_age,
            permits: self.permits,
            permits_error: self.permits_error,
            nodes: self.nodes,
        }
    }

    /// The newest last-run record, because a node that was unreachable may have an outdated one.
    fn record(&self) -> Option<&StoredRecord> {
        latest(self.states.iter().flat_map(|state| &state.record)).1
    }

    /// The last success that the nodes know.
    pub(super) fn last_run(&self) -> Option<LastRun> {
        self.record().map(LastRun::from)
    }

    /// A later success that only the database knows.
    fn missed_success(&self) -> Option<LastRun> {
        let Receipt::Done(Done::Run(run)) = self.receipt.as_ref()?.read()? else {
            return None;
        };
        let is_later = self.last_run().is_none_or(|last| last.tick < run.tick);
        is_later.then_some(run)
    }

    /// The nodes' lists, except for those with failures that a later success has made obsolete.
    fn current_lists(&self) -> impl Iterator<Item = &RunList> {
        let success = self.record().map(|it| &it.record.owner);
        let is_current = move |list: &&RunList| !success.is_some_and(|it| list.precedes(it));
        self.lists.iter().filter(is_current)
    }

    fn headers(&self) -> impl Iterator<Item = &Header> {
        self.current_lists().flat_map(|list| &list.header)
    }

    pub(super) fn merged_runs(&self) -> Vec<Run> {
        Run::merge(self.current_lists().map(|it| it.runs.clone()).collect())
    }

    /// The lock and the last-run record show what has become of a run whose end is missing.
    pub(super) fn outcome_of(&self, run: &Run) -> RunOutcome {
        let mut holders = self.nodes.iter().flat_map(|node| &node.holder);
        if run.has_ended() {
            run.outcome
        } else if self.record().is_some_and(|it| it.record.owner == run.owner) {
            RunOutcome::Succeeded
        } else if holders.any(|it| it.owner == run.owner) {
            RunOutcome::Running
        } else {
            RunOutcome::DidNotFinish
        }
    }

    /// Takes a missing end from the second read, and leaves out such a run if ten others have replaced it by then.
    fn runs(&self, now: SystemTime) -> Vec<Run> {
        let later = self.later_runs.as_deref().unwrap_or_default();
        let mut runs = self.merged_runs();
        runs.retain_mut(|run| {
            match later.iter().find(|it| it.owner == run.owner) {
                _ if run.has_ended() => {}
                Some(known) => run.clone_from(known),
                None if later.len() == MAX_RUNS => return false,
                None => {}
            }
            (run.outcome, run.age) = (self.outcome_of(run), span(run.started, now));
            true
        });
        runs
    }

    fn runs_since_success(&self, runs: &[Run], now: SystemTime) -> usize {
        // If the header names the last success, all stored runs follow it.
        let is_named = |last: &LastRun| {
            self.headers()
                .any(|it| *it == Header::after(Some(&last.owner)))
        };
        let success = self.last_run().filter(|last| !is_named(last));
        let missed_age = self.missed_success().map_or(Duration::MAX, |it| it.age);
        let since = Run::since_success(runs, success.as_ref(), now).iter();
        since
            .take_while(|run| run.outcome != RunOutcome::Succeeded && run.age <= missed_age)
            .count()
    }

    /// When the job is overdue without a success under its current schedule. `None` unless `repeat` has scheduled it.
    ///
    /// A node that has lost its data can learn of the same schedule again with a later time, so the earliest one counts.
    fn first_overdue(&self) -> Option<SystemTime> {
        let mut times = BTreeMap::new();
        for header in self.headers() {
            if let Header::Scheduled { schedule, overdue } = header {
                let time = times.entry(schedule).or_insert(*overdue);
                *time = (*time).min(*overdue);
            }
        }
        times.into_values().max()
    }

    /// The newest announcement, unless version 0.7 has since scheduled the job differently. It ages only with a `now`.
    fn announcement(&self, runs: &[Run], now: Option<SystemTime>) -> Option<Announcement> {
        let current = self.lists.iter().filter_map(|list| {
            let scheduled = match list.header {
                Some(Header::Scheduled { schedule, .. }) => Some(schedule),
                _ => None,
            };
            list.announced.as_ref().filter(|it| it.job == scheduled)
        });
        let newest = current.max_by_key(|it| it.made)?;
        let ends = runs
            .iter()
            .map(|run| after(run.started, run.duration.unwrap_or_default()));
        let seen = ends.fold(newest.made, SystemTime::max);
        let is_held = matches!(LockStatus::of(&self.nodes), LockStatus::Held { .. });
        let is_absent = !is_held && now.is_some_and(|now| span(seen, now) > ABSENT_AFTER);
        Some(Announcement {
            name: newest.name.clone(),
            schedule: newest.job.map(|_| newest.schedule.clone()),
            absent_since: is_absent.then_some(seen),
        })
    }

    fn is_overdue(&self, now: SystemTime) -> bool {
        let is_outdated =
            |it: &StoredRecord| overdue::is_outdated(&it.into(), it.record.every, now);
        let is_due_again = |run: LastRun| run.next_due.is_some_and(|due| due < now);
        self.first_overdue().is_some_and(|first| first < now)
            && self.record().is_none_or(is_outdated)
            && self.missed_success().is_none_or(is_due_again)
            && LockStatus::of(&self.nodes) == LockStatus::Free
    }

    /// The rest of the delay after crashes, which a request for a run lifts.
    fn delay(&self, runs: &[Run], now: SystemTime) -> Option<Duration> {
        if self.first_overdue().is_none() || !runs.iter().all(Run::has_ended) {
            return None;
        }
        // Only a job with `cron` takes a request, and its runs have a tick.
        let has_tick = runs.first().is_some_and(|run| run.tick.is_some());
        let request_age = self.request_age.filter(|_| has_tick);
        let requested_at = request_age.and_then(|age| now.checked_sub(age));
        Crashes::find(runs, self.last_run().as_ref(), requested_at, now).map(|it| it.left)
    }

    pub(super) fn receipt_kind(&self) -> Option<ReceiptKind> {
        Some(match self.receipt.as_ref()?.read() {
            None => ReceiptKind::Unreadable,
            Some(Receipt::Done(Done::Run(_))) => ReceiptKind::JobRun,
            Some(Receipt::Done(Done::Result(_))) => ReceiptKind::Stored,
            Some(Receipt::Mark(_)) => ReceiptKind::Mark,
        })
    }

    /// A result in Redis takes precedence over one in the database, because a call finds the Redis copy first.
    pub(super) fn result(&self) -> Option<StoredResult> {
        let stored = self.receipt.as_ref();
        self.result_on_nodes().or_else(|| match stored?.read()? {
            Receipt::Done(Done::Result(content)) => Some(describe(&content, stored?.left, 0)),
            _ => None,
        })
    }

    /// A result resolves an in-doubt marker if it is in the database, or on a majority of the nodes.
    fn doubt(&self) -> Option<Doubt> {
        let copies = self.result_on_nodes().map_or(0, |it| it.nodes);
        match self.receipt.as_ref().and_then(Stored::read) {
            Some(Receipt::Mark(mark)) => Some(Doubt {
                age: mark.age,
                remaining: mark.left,
                nodes: 0,
            }),
            Some(Receipt::Done(Done::Result(_))) => None,
            _ if copies >= majority(self.nodes.len()) => None,
            _ => self.doubt_on_nodes(),
        }
    }

    fn results(&self) -> impl Iterator<Item = &node::StoredResult> + Clone {
        self.states.iter().flat_map(|state| &state.result)
    }

    fn result_on_nodes(&self) -> Option<StoredResult> {
        let last = node::StoredResult::latest(self.results()).filter(|it| !it.was_cleared())?;
        let nodes = self.results().filter(|it| it.token == last.token).count();
        Some(describe(&last.content, last.left, nodes))
    }

    /// The newest in-doubt marker that has not been cleared.
    fn doubt_on_nodes(&self) -> Option<Doubt> {
        let clearings = self.results().filter(|result| result.was_cleared());
        let cleared = clearings.map(|result| result.token).max();
        let marks = self.states.iter().filter_map(|state| state.mark);
        let marks = marks.filter(|mark| Some(mark.token) > cleared);
        let last = marks.clone().max_by_key(|mark| mark.token)?;
        Some(Doubt {
            age: last.age(),
            remaining: last.left,
            nodes: marks.count(),
        })
    }
}

fn describe(content: &Content, remaining: Duration, nodes: usize) -> StoredResult {
    StoredResult {
        bytes: (content.kind == Kind::Value).then_some(content.payload.len()),
        remaining,
        nodes,
    }
}
