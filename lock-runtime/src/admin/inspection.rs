//! The result of inspecting a lock: what each node stores, and the overall status derived from it.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::Run;
use crate::database::receipt::{Done, Mark, Receipt, Stored};
use crate::error::LastRun;
use crate::key::LockKey;
use crate::node::{self, Holder, KeyState, Kind, MAX_RUNS, NodeError, latest};
use crate::token::LockOwner;
use crate::util::fmt::{Escaped, HumanDuration, Rounded, Table};

/// The result of [`LockManager::inspect`](crate::LockManager::inspect). It displays as a table, whose format can change
/// in any release.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Inspection {
    /// The lock key.
    pub key: LockKey,
    /// What each node stores.
    pub nodes: Vec<NodeInspection>,
    /// The last successful run, if the key belongs to a job.
    pub last_run: Option<LastRun>,
    /// Whether the key belongs to a job that has been scheduled or has run, even if its last run was cleared.
    pub is_job: bool,
    /// Whether [`repeat`](crate::LockManager::repeat) has scheduled the job.
    pub is_scheduled: bool,
    /// Whether a scheduled job is not running, although it has not succeeded for two periods, or for a due time of `cron`
    /// that is over a minute ago.
    pub is_overdue: bool,
    /// A job's last ten runs, the newest first. An inner job has only its latest run that failed or was stopped, until its
    /// next success, and so does a job with a placeholder in its key that is called outside `repeat`.
    pub runs: Vec<Run>,
    /// How much longer [`repeat`](crate::LockManager::repeat) delays the job, because its last runs did not finish.
    pub delay: Option<Duration>,
    /// The stored result, if the key belongs to a function with `remember`.
    pub result: Option<StoredResult>,
    /// The in-doubt marker, if a call passed its point of no return and stored no result. If the lock is held, that
    /// call may still be running.
    pub doubt: Option<Doubt>,
    /// The kind of idempotency record in the database, if any. Only [`WithDatabase`](crate::admin::WithDatabase) reads it, and
    /// also reflects it in `last_run`, `result` or `doubt`.
    pub receipt: Option<ReceiptKind>,
    /// The age of a pending [run request](crate::LockManager::request_run).
    pub run_requested: Option<Duration>,
    /// The [permits](crate::LockRequest::permits) that are not free, in order from index 1. Permit 0 is the lock
    /// itself, which `nodes` and [`status`](Self::status) describe.
    pub permits: Vec<Permit>,
    /// A human-readable reason why `permits` may be incomplete.
    pub permits_error: Option<Arc<str>>,
    needed: usize,
    /// The period of the last success with `every`, or zero.
    pub(super) period: Duration,
    /// How many of `runs` began after the last success.
    pub(super) runs_since_success: usize,
    /// How many runs the job keeps: ten, or only its latest.
    pub(super) max_runs: usize,
}

/// The kind of idempotency record that the `lock_claims_v1` table holds for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReceiptKind {
    /// A successful job run.
    JobRun,
    /// The result of a function with `remember`.
    Stored,
    /// The in-doubt marker of a point of no return.
    Mark,
    /// A record written by another program or a later version.
    Unreadable,
}

impl ReceiptKind {
    /// Returns a machine-readable name: `run`, `result`, `mark` or `unreadable`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::JobRun => "run",
            Self::Stored => "result",
            Self::Mark => "mark",
            Self::Unreadable => "unreadable",
        }
    }
}

/// Describes where an in-doubt marker or a result is stored. A node count of zero means the database.
fn storage_location(nodes: usize) -> String {
    match nodes {
        0 => "in the database".to_owned(),
        _ => format!("on {nodes} of the nodes"),
    }
}

/// A semaphore permit that is not free.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permit {
    /// The index that its holder gets from [`Lease::permit`](crate::Lease::permit).
    pub index: usize,
    /// Its state across all nodes.
    pub status: LockStatus,
}

/// The in-doubt marker set by a [point of no return](crate::Lease::point_of_no_return).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Doubt {
    /// How long ago the call passed that point.
    pub age: Duration,
    /// The time until the marker expires.
    pub remaining: Duration,
    /// The number of nodes that have the marker. Zero if it is in the database.
    pub nodes: usize,
}

impl Doubt {
    /// Returns the newest in-doubt marker on the nodes, unless it has been resolved by a result on a majority
    /// (`has_result`) or has since been cleared.
    fn latest<'a>(
        states: &(impl Iterator<Item = &'a KeyState> + Clone),
        has_result: bool,
    ) -> Option<Self> {
        let results = states.clone().filter_map(|state| state.result.as_ref());
        let cleared = results
            .filter(|result| result.was_cleared())
            .map(|result| result.token)
            .max();
        let marks = states
            .clone()
            .filter_map(|state| state.mark)
            .filter(|mark| Some(mark.token) > cleared);
        let last = marks
            .clone()
            .max_by_key(|mark| mark.token)
            .filter(|_| !has_result)?;
        Some(Self {
            age: last.age(),
            remaining: last.left,
            nodes: marks.count(),
        })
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

/// Metadata about a result stored by `remember`, without the value itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredResult {
    /// The size of the value as JSON. `None` if the function succeeded but its value was not stored.
    pub bytes: Option<usize>,
    /// The time until the result expires.
    pub remaining: Duration,
    /// The number of nodes that have the result. Zero if it is in the database.
    pub nodes: usize,
}

impl StoredResult {
    fn latest<'a>(results: impl Iterator<Item = &'a node::StoredResult> + Clone) -> Option<Self> {
        let last =
            node::StoredResult::latest(results.clone()).filter(|last| !last.was_cleared())?;
        Some(Self {
            bytes: (last.content.kind == Kind::Value).then_some(last.content.payload.len()),
            remaining: last.left,
            nodes: results.filter(|result| result.token == last.token).count(),
        })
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

/// What one node stores about a lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeInspection {
    /// The node's name, as it appears in errors.
    pub node: Arc<str>,
    /// The lock's holder on this node.
    pub holder: Option<Holder>,
    /// The lock's last fencing token.
    pub fence: Option<u64>,
    /// The time until this node's vote counts, if it is new or was recently restarted or promoted.
    pub abstains: Option<Duration>,
    /// A human-readable reason why the node could not be read.
    pub error: Option<Arc<str>>,
    /// Whether the node has an unreadable last-run record or stored result for this lock, for example because another
    /// program wrote to its key.
    pub is_unreadable: bool,
}

/// The state of a lock across all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockStatus {
    /// One owner holds the lock on a majority of the nodes.
    #[non_exhaustive]
    Held {
        /// The owner.
        owner: LockOwner,
        /// The time until the lock expires without renewal. `None` if another program wrote it without a TTL.
        remaining: Option<Duration>,
    },
    /// The lock was [force-released](crate::LockManager::force_release), and becomes free once its owner releases it or
    /// it expires.
    #[non_exhaustive]
    Forced {
        /// The previous owner.
        owner: LockOwner,
        /// The maximum time until the lock is free.
        remaining: Option<Duration>,
    },
    /// An operator has [paused](crate::LockManager::pause) the lock on a majority of the nodes.
    #[non_exhaustive]
    Paused {
        /// The time until the pause ends. `None` if another program wrote it without a TTL.
        remaining: Option<Duration>,
    },
    /// The lock can be acquired.
    Free,
    /// No owner has a majority, but the lock cannot be acquired. For example, a process died while acquiring it, or
    /// several are competing for it right now.
    Split,
    /// Too few nodes responded. A recently restarted node does not count, because it may have lost the lock.
    Unknown,
}

impl LockStatus {
    /// Returns a machine-readable name: `held`, `forced`, `paused`, `free`, `split` or `unknown`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Forced { .. } => "forced",
            Self::Paused { .. } => "paused",
            Self::Free => "free",
            Self::Split => "split",
            Self::Unknown => "unknown",
        }
    }
}

impl Inspection {
    pub(super) fn new(
        key: LockKey,
        needed: usize,
        nodes: impl IntoIterator<Item = (Arc<str>, Result<KeyState, NodeError>)>,
    ) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        let states = nodes
            .iter()
            .filter_map(|(_, key_state)| key_state.as_ref().ok());
        let result = StoredResult::latest(states.clone().filter_map(|state| state.result.as_ref()));
        let doubt = Doubt::latest(
            &states,
            result.as_ref().is_some_and(|result| result.nodes >= needed),
        );
        // Use the newest last-run record, because a node that was unreachable may have an outdated one.
        let records = states.filter_map(|state| state.record.as_ref());
        let is_job = records.clone().next().is_some();
        let record = latest(records).1;
        let period = record.map_or_default(|it| it.record.every);
        let last_run = record.map(LastRun::from);
        let nodes = nodes.into_iter().map(|(node, key_state)| {
            let (key_state, error) = match key_state {
                Ok(key_state) => (key_state, None),
                Err(error) => (KeyState::default(), Some(error.into_text())),
            };
            NodeInspection {
                node,
                holder: key_state.holder,
                fence: key_state.fence,
                abstains: key_state.abstains,
                is_unreadable: key_state.is_unreadable,
                error,
            }
        });
        Self {
            key,
            nodes: nodes.collect(),
            last_run,
            is_job,
            is_scheduled: false,
            is_overdue: false,
            runs: Vec::new(),
            delay: None,
            result,
            doubt,
            receipt: None,
            run_requested: None,
            permits: Vec::new(),
            permits_error: None,
            needed,
            period,
            runs_since_success: 0,
            max_runs: MAX_RUNS,
        }
    }

    /// Merges in the key's idempotency record from the database. A result in Redis takes precedence over one in the
    /// database, because a call finds the Redis copy first.
    pub(super) fn merge_receipt(&mut self, stored: &Stored) {
        let remaining = stored.left;
        let nodes = 0;
        self.receipt = Some(match stored.read() {
            None => ReceiptKind::Unreadable,
            Some(Receipt::Done(Done::Run(run))) => {
                if self
                    .last_run
                    .as_ref()
                    .is_none_or(|last| last.tick < run.tick)
                {
                    // The nodes have missed this success.
                    self.is_overdue &= run.next_due.is_some_and(|due| due < SystemTime::now());
                    let later = self.runs.iter().take_while(|it| it.age <= run.age).count();
                    self.runs_since_success = self.runs_since_success.min(later);
                    self.last_run = Some(run);
                }
                self.is_job = true;
                ReceiptKind::JobRun
            }
            Some(Receipt::Done(Done::Result(content))) => {
                let bytes = (content.kind == Kind::Value).then_some(content.payload.len());
                self.result.get_or_insert(StoredResult {
                    bytes,
                    remaining,
                    nodes,
                });
                self.doubt = None;
                ReceiptKind::Stored
            }
            Some(Receipt::Mark(Mark { age, .. })) => {
                self.doubt = Some(Doubt {
                    age,
                    remaining,
                    nodes,
                });
                ReceiptKind::Mark
            }
        });
    }

    /// Returns the lock's state across all nodes. It can appear [split](LockStatus::Split) while the lock changes
    /// owner.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        let count = |matches: fn(&NodeInspection) -> bool| {
            self.nodes.iter().filter(|node| matches(node)).count()
        };
        let holders = || self.nodes.iter().filter_map(|node| node.holder.as_ref());
        let entries_of = |owner: &LockOwner| {
            let same = |holder: &&Holder| holder.owner.as_bytes() == owner.as_bytes();
            holders().filter(same).collect::<Vec<_>>()
        };
        let owners = holders().map(|holder| entries_of(&holder.owner));
        let strongest = owners.max_by_key(Vec::len).unwrap_or_default();
        if strongest.len() >= self.needed {
            return self.majority_status(strongest);
        }
        let free =
            count(|node| node.holder.is_none() && node.abstains.is_none() && node.error.is_none());
        // A node that abstains may have lost the key in a restart or failover, so a missing key there proves nothing.
        let uncertain =
            count(|node| node.error.is_some() || node.abstains.is_some() && node.holder.is_none());
        if free >= self.needed {
            LockStatus::Free
        } else if free.max(strongest.len()) + uncertain >= self.needed {
            LockStatus::Unknown
        } else {
            LockStatus::Split
        }
    }

    /// Returns how many nodes have a [pause](crate::LockManager::pause). One on a minority does not hold the lock, but leaves
    /// fewer nodes that may fail.
    #[must_use]
    pub fn paused_nodes(&self) -> usize {
        let holders = self.nodes.iter().filter_map(|node| node.holder.as_ref());
        holders.filter(|holder| holder.owner.is_pause()).count()
    }

    /// Whether anything shows that the key is in use, so that it is not mistyped. `lockctl` calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn is_known(&self) -> bool {
        let has_value = |node: &NodeInspection| node.holder.is_some() || node.is_unreadable;
        self.is_job || !self.permits.is_empty() || self.nodes.iter().any(has_value)
    }

    /// Describes a pause that is not known to be on a majority.
    pub(super) fn partial_pause(&self) -> Option<String> {
        let (paused, all) = (self.paused_nodes(), self.nodes.len());
        let text = || format!("paused on only {paused} of {all} nodes, so pause again or resume");
        (1..self.needed).contains(&paused).then(text)
    }

    /// Returns the status of a lock that one owner has on a majority. `holders` are that owner's entries, one per node.
    fn majority_status(&self, mut holders: Vec<&Holder>) -> LockStatus {
        let forced = holders.iter().filter(|holder| holder.owner.was_forced());
        // A forced release leaves a tombstone that rejects the owner's renewals. The lock counts as force-released once
        // the nodes without one no longer form a majority.
        let is_forced = self.nodes.len() - forced.count() < self.needed;
        // Sort by descending TTL to find when the owner loses its majority. A key without a TTL sorts first.
        holders.sort_by_key(|holder| Reverse(holder.remaining.unwrap_or(Duration::MAX)));
        let remaining = holders
            .get(self.needed - 1)
            .and_then(|holder| holder.remaining);
        let mut owners = holders.iter().map(|holder| holder.owner.clone());
        let owner = owners.find(|owner| owner.was_forced() == is_forced);
        let owner = owner.unwrap_or_else(|| LockOwner(Box::default()));
        if owner.is_pause() {
            LockStatus::Paused { remaining }
        } else if is_forced {
            LockStatus::Forced { owner, remaining }
        } else {
            LockStatus::Held { owner, remaining }
        }
    }
}

impl NodeInspection {
    fn cells(&self) -> [String; 4] {
        let none = || "-".to_owned();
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

pub(super) fn format_ttl(remaining: Option<Duration>) -> String {
    match remaining {
        Some(remaining) => HumanDuration(remaining).to_string(),
        None => "no TTL".to_owned(),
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
        if let Some(schedule) = self.schedule_text() {
            writeln!(f, "{schedule}")?;
        }
        if let Some(last_run) = &self.last_run {
            let next = last_run.next_due_text();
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
                ReceiptKind::JobRun => "the receipt of a run",
                ReceiptKind::Stored => "a result",
                ReceiptKind::Mark => "the mark of a point of no return",
                ReceiptKind::Unreadable => "an unreadable receipt",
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
