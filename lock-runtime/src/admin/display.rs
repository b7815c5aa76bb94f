//! The text of an [`Inspection`] and a [`Listing`].

use std::fmt;
use std::time::{Duration, SystemTime};

use super::{
    Announcement, Doubt, Inspection, Listing, LockStatus, NodeInspection, Permit, ReceiptKind,
    StoredResult,
};
use crate::node::{Holder, MAX_RUNS, Run, RunOutcome};
use crate::quorum::rules::votes::majority;
use crate::token::LockOwner;
use crate::util::fmt::{Escaped, HumanDuration, Rounded, Table, Utc};

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::with_header(["node", "remaining", "fence", "owner"]);
        for node in &self.nodes {
            table.push(node.cells());
        }
        let key = Escaped(self.key.as_str());
        let status = self.status();
        if self.permits.is_empty() {
            writeln!(f, "{key}: {status}")?;
        } else {
            writeln!(f, "{key} (permit 0): {status}")?;
        }
        for Permit { index, status } in &self.permits {
            writeln!(f, "{key} (permit {index}): {status}")?;
        }
        if let Some(error) = &self.permits_error
            && status != LockStatus::Unknown
        {
            writeln!(f, "other permits: unknown: {error}")?;
        }
        if let Some(pause) = self.partial_pause() {
            writeln!(f, "{pause}")?;
        }
        for line in self.name_text().into_iter().chain(self.state_texts()) {
            writeln!(f, "{line}")?;
        }
        if let Some(last_run) = &self.last_run {
            let next = self.next_due_text();
            writeln!(f, "last run: {last_run}, by {}{next}", last_run.owner)?;
        }
        if let Some(delay) = self.delay_text() {
            writeln!(f, "{delay}")?;
        }
        if let Some(result) = &self.result {
            writeln!(f, "stored result: {result}")?;
        }
        if let Some(doubt) = &self.doubt {
            writeln!(f, "in doubt: {doubt}")?;
        }
        if let Some(receipt) = self.receipt {
            let what = match receipt {
                ReceiptKind::JobRun => "the idempotency record of a run",
                ReceiptKind::Stored => "a result",
                ReceiptKind::Mark => "an in-doubt marker",
                ReceiptKind::Unreadable => "an unreadable idempotency record",
            };
            writeln!(f, "the database has {what}")?;
        }
        if let Some(age) = self.run_requested {
            writeln!(f, "run requested: {} ago", HumanDuration(age))?;
        }
        if !self.runs.is_empty() {
            write!(f, "\nrecent runs:\n{}", self.run_table())?;
        }
        if !self.permits.is_empty() {
            write!(f, "\npermit 0 on each node:")?;
        }
        write!(f, "\n{table}")
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::with_header(["key", "state", "expires in", "holder", "last run"]);
        for lock in &self.locks {
            let key = Escaped(lock.key.as_str());
            let permit = |index| format!("{key} (permit {index})");
            if lock.has_own_row() {
                let key = if lock.permits.is_empty() {
                    key.to_string()
                } else {
                    permit(0)
                };
                table.push(cells(key, &lock.status(), last_run(lock)));
            }
            for other in &lock.permits {
                table.push(cells(permit(other.index), &other.status, none()));
            }
            if lock.permits_error.is_some() {
                table.push(cells(
                    format!("{key} (other permits)"),
                    &LockStatus::Unknown,
                    none(),
                ));
            }
        }
        table.fmt(f)
    }
}

fn cells(key: String, status: &LockStatus, last_run: String) -> [String; 5] {
    let (expires, holder) = match status {
        LockStatus::Held { owner, remaining } | LockStatus::Forced { owner, remaining } => {
            (format_ttl(*remaining), owner_name(owner))
        }
        LockStatus::Paused { remaining } => (format_ttl(*remaining), none()),
        _ => (none(), none()),
    };
    [key, status.name().to_owned(), expires, holder, last_run]
}

fn last_run(lock: &Inspection) -> String {
    let recent = lock.recent_texts();
    let last = match (&lock.last_run, &lock.doubt) {
        (_, Some(doubt)) => Some(format!("in doubt: {doubt}")),
        (Some(run), _) => Some(format!(
            "{run}, by {}{}",
            owner_name(&run.owner),
            lock.next_due_text()
        )),
        _ if lock.is_unreadable() => Some("unreadable".to_owned()),
        _ if !recent.is_empty() => Some("no success recorded".to_owned()),
        _ => None,
    };
    let requested = lock
        .run_requested
        .map(|age| format!("run requested {} ago", HumanDuration(age)));
    let mut parts = lock.state_texts();
    parts.extend(last.into_iter().chain(recent).chain(requested));
    parts.extend(lock.partial_pause().into_iter().chain(lock.name_text()));
    if parts.is_empty() {
        none()
    } else {
        parts.join("; ")
    }
}

impl Inspection {
    fn name_text(&self) -> Option<String> {
        let Announcement { name, schedule, .. } = self.announcement.as_ref()?;
        Some(match schedule {
            Some(schedule) => format!("job `{name}`, {schedule}"),
            None => format!("leader `{name}`"),
        })
    }

    /// Says what is missing of a job or a leader.
    fn state_texts(&self) -> Vec<String> {
        let has_run = self.last_run.is_some() || !self.runs.is_empty();
        let state = match (self.is_overdue, self.is_scheduled && !has_run) {
            (true, true) => Some("overdue, and not yet run"),
            (true, false) => Some("overdue"),
            (false, true) => Some("scheduled, but not yet run"),
            _ if self.is_leader() && self.status() == LockStatus::Free => Some("nobody leads"),
            (false, false) => None,
        };
        let absent_since = self.announcement.as_ref().and_then(|it| it.absent_since);
        let absent = absent_since.map(|it| format!("no replica has had it since {}", Utc(it)));
        state.map(str::to_owned).into_iter().chain(absent).collect()
    }

    /// A due time in the past is not called a failure, because the job may be running or removed.
    fn next_due_text(&self) -> String {
        match self.next_due {
            Some(next) if next <= SystemTime::now() => {
                format!("; no success recorded for {}", Utc(next))
            }
            Some(next) => format!("; next due {}", Utc(next)),
            None => String::new(),
        }
    }

    /// Describes a pause that is not known to be on a majority.
    fn partial_pause(&self) -> Option<String> {
        let (paused, all) = (self.paused_nodes(), self.nodes.len());
        let text = || format!("paused on only {paused} of {all} nodes, so pause again or resume");
        (1..majority(all)).contains(&paused).then(text)
    }

    fn delay_text(&self) -> Option<String> {
        let left = HumanDuration(self.delay?);
        Some(format!(
            "delayed after crashes, so `repeat` may run it again in {left}"
        ))
    }

    /// Describes what has happened since the last success: the failed runs, a stopped one, and one that is running.
    fn recent_texts(&self) -> Vec<String> {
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

    fn run_table(&self) -> Table<5> {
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

impl NodeInspection {
    fn cells(&self) -> [String; 4] {
        let (left, mut owner) = match (&self.error, &self.holder) {
            (Some(error), _) => (none(), error.to_string()),
            (None, None) => (none(), "not held".to_owned()),
            (None, Some(Holder { owner, remaining })) => {
                let taken = if owner.was_forced() {
                    "taken from "
                } else {
                    ""
                };
                (format_ttl(*remaining), format!("{taken}{owner}"))
            }
        };
        if let Some(left) = self.abstains {
            owner = format!("{owner} (no vote for another {left:.0?})");
        }
        if self.is_unreadable {
            owner.push_str(" (its record is unreadable)");
        }
        let fence = self.fence.map_or_else(none, |fence| fence.to_string());
        [self.node.to_string(), left, fence, owner]
    }
}

impl fmt::Display for LockStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held {
                owner,
                remaining: Some(remaining),
            } => write!(
                f,
                "held by {owner}, expires in {} unless renewed",
                Rounded(*remaining)
            ),
            Self::Held {
                owner,
                remaining: None,
            } => write!(f, "held by {owner}, never expires"),
            Self::Forced { owner, remaining } => {
                write!(
                    f,
                    "taken from {owner}, free within {}",
                    format_ttl(*remaining)
                )
            }
            Self::Paused { remaining } => write!(f, "paused for {}", format_ttl(*remaining)),
            Self::Free => f.write_str("free"),
            Self::Split => f.write_str("not held, but too few nodes would grant it"),
            Self::Unknown => f.write_str("unknown: too few voting nodes responded"),
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (age, remaining) = (HumanDuration(self.age), HumanDuration(self.remaining));
        write!(
            f,
            "marked {age} ago, {}, expires in {remaining}",
            storage_location(self.nodes)
        )
    }
}

impl fmt::Display for StoredResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bytes {
            Some(bytes) => write!(f, "{bytes} bytes")?,
            None => f.write_str("without a value")?,
        }
        write!(
            f,
            ", {}, expires in {}",
            storage_location(self.nodes),
            HumanDuration(self.remaining)
        )
    }
}

/// Describes where an in-doubt marker or a result is stored. A node count of zero means the database.
fn storage_location(nodes: usize) -> String {
    match nodes {
        0 => "in the database".to_owned(),
        _ => format!("on {nodes} of the nodes"),
    }
}

fn format_ttl(remaining: Option<Duration>) -> String {
    match remaining {
        Some(remaining) => HumanDuration(remaining).to_string(),
        None => "no TTL".to_owned(),
    }
}

/// Returns a short name for an owner: its label, or else the first eight characters of its token.
fn owner_name(owner: &LockOwner) -> String {
    match owner.label() {
        Some(label) => Escaped(label).to_string(),
        None => format!("{:.8}…", owner.to_string()),
    }
}

fn none() -> String {
    "-".to_owned()
}
