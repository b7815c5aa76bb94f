//! What the nodes store about a lock, and its state.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::database::receipt::{Done, Mark, Receipt, Stored};
use crate::error::LastRun;
use crate::key::LockKey;
use crate::node::{Holder, KeptResult, KeyState, Kind, NodeError, latest};
use crate::token::LockOwner;
use crate::util::fmt::{Long, Rounded, Table, Visible};

/// The result of [`LockManager::inspect`](crate::LockManager::inspect). Print it for a table. The text can change in
/// any release.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Inspection {
    /// The key of the lock.
    pub key: LockKey,
    /// What each node stores.
    pub nodes: Vec<NodeInspection>,
    /// The last successful run, if the lock is for a job with `every` or `tick`.
    pub last_run: Option<LastRun>,
    /// The stored result, if the lock is for a function with `remember`.
    pub result: Option<StoredResult>,
    /// A function has passed its point of no return, and has no result. If the lock is held, it may still be running.
    pub doubt: Option<Doubt>,
    /// The table has a receipt for this key. Only [`WithDatabase`](crate::WithDatabase) looks there, and adds it to the three fields above.
    pub receipt: Option<ReceiptKind>,
    /// How long ago an operator has [asked for a run](crate::LockManager::request_run), while that request lasts.
    pub run_requested: Option<Duration>,
    /// The [permits](crate::LockRequest::permits) from 1 that are not free, in order. Permit 0 is the lock itself, which
    /// `nodes` and [`status`](Self::status) describe.
    pub permits: Vec<Permit>,
    /// Why `permits` may be incomplete, in words for an operator.
    pub permits_error: Option<Arc<str>>,
    needed: usize,
}

/// What the table `lock_claims_v1` has for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReceiptKind {
    /// The run of a job.
    JobRun,
    /// The result of a function with `remember`.
    Stored,
    /// The mark of a point of no return.
    Mark,
    /// It is from another program, or from a later version.
    Unreadable,
}

impl ReceiptKind {
    /// One word for programs: `run`, `result`, `mark` or `unreadable`.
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

/// Where a mark or a result is, by the number of its nodes.
fn place(nodes: usize) -> String {
    match nodes {
        0 => "in the database".to_owned(),
        _ => format!("on {nodes} of the nodes"),
    }
}

/// A permit that is not free.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permit {
    /// The number that its holder gets from [`Lease::permit`](crate::Lease::permit).
    pub index: usize,
    /// Its state on all nodes together.
    pub status: LockStatus,
}

/// The mark of a [point of no return](crate::Lease::point_of_no_return).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Doubt {
    /// How long ago the function has passed that point.
    pub age: Duration,
    /// How long the nodes keep the mark.
    pub remaining: Duration,
    /// How many nodes have it. Zero if it is in the database.
    pub nodes: usize,
}

impl Doubt {
    /// A result on a majority, or a later clearing, ends the doubt.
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
        let (age, remaining) = (Long(self.age), Long(self.remaining));
        write!(
            f,
            "marked {age} ago, {}, expires in {remaining}",
            place(self.nodes)
        )
    }
}

/// A stored result of `remember`, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredResult {
    /// The size of the value as JSON. `None`: the function has succeeded, but its value was not stored.
    pub bytes: Option<usize>,
    /// How long the nodes keep it.
    pub remaining: Duration,
    /// How many nodes have it. Zero if it is in the database.
    pub nodes: usize,
}

impl StoredResult {
    fn latest<'a>(results: impl Iterator<Item = &'a KeptResult> + Clone) -> Option<Self> {
        let last = KeptResult::latest(results.clone()).filter(|last| !last.was_cleared())?;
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
            place(self.nodes),
            Long(self.remaining)
        )
    }
}

/// What one node stores about a lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeInspection {
    /// The node, as errors name it.
    pub node: Arc<str>,
    /// The owner of the lock there.
    pub holder: Option<Holder>,
    /// The last fencing token of the lock.
    pub fence: Option<u64>,
    /// When the vote of this node counts again, if it restarted recently or is new.
    pub abstains: Option<Duration>,
    /// Why the node did not answer, in words for an operator.
    pub error: Option<Arc<str>>,
    /// The node has a record for this lock that cannot be read. Another program has written to its key.
    pub is_unreadable: bool,
}

/// The state of a lock on all nodes together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockStatus {
    /// One owner has it on a majority of the nodes.
    #[non_exhaustive]
    Held {
        /// The owner.
        owner: LockOwner,
        /// How long it lasts if it is not renewed. `None` if it never expires, which only other programs write.
        remaining: Option<Duration>,
    },
    /// It was [taken](crate::LockManager::force_release) from its owner, and is free when the owner has noticed that.
    #[non_exhaustive]
    Forced {
        /// The old owner.
        owner: LockOwner,
        /// It is free after this time, or sooner.
        remaining: Option<Duration>,
    },
    /// It can be acquired.
    Free,
    /// No owner has it on a majority, but it cannot be acquired. A process died while it asked for the lock, or several
    /// ask for it right now.
    Split,
    /// Too few nodes answered. A node that restarted recently does not count, because it may have lost the lock.
    Unknown,
}

impl LockStatus {
    /// One word for programs: `held`, `forced`, `free`, `split` or `unknown`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Forced { .. } => "forced",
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
        let states = nodes.iter().filter_map(|(_, kept)| kept.as_ref().ok());
        let result = StoredResult::latest(states.clone().filter_map(|state| state.result.as_ref()));
        let doubt = Doubt::latest(
            &states,
            result.as_ref().is_some_and(|result| result.nodes >= needed),
        );
        // A node that was away may have an earlier record.
        let records = states.filter_map(|state| state.record.as_ref());
        let last_run = latest(records).1.map(LastRun::from);
        let nodes = nodes.into_iter().map(|(node, kept)| {
            let (kept, error) = match kept {
                Ok(kept) => (kept, None),
                Err(error) => (KeyState::default(), Some(error.into_text())),
            };
            NodeInspection {
                node,
                holder: kept.holder,
                fence: kept.fence,
                abstains: kept.abstains,
                is_unreadable: kept.is_unreadable,
                error,
            }
        });
        Self {
            key,
            nodes: nodes.collect(),
            last_run,
            result,
            doubt,
            receipt: None,
            run_requested: None,
            permits: Vec::new(),
            permits_error: None,
            needed,
        }
    }

    /// Adds what the table has. A call finds a result in Redis first.
    pub(super) fn add(&mut self, stored: &Stored) {
        let (remaining, nodes) = (stored.left, 0);
        self.receipt = Some(match stored.read() {
            None => ReceiptKind::Unreadable,
            Some(Receipt::Done(Done::Run(run))) => {
                if self
                    .last_run
                    .as_ref()
                    .is_none_or(|last| last.tick < run.tick)
                {
                    self.last_run = Some(run);
                }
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

    /// The state on all nodes together. It may look [split](LockStatus::Split) while the lock goes to another owner.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        let count = |matches: fn(&NodeInspection) -> bool| {
            self.nodes.iter().filter(|node| matches(node)).count()
        };
        let holders = || self.nodes.iter().filter_map(|node| node.holder.as_ref());
        let of = |owner: &LockOwner| {
            let same = |holder: &&Holder| holder.owner.as_bytes() == owner.as_bytes();
            holders().filter(same).collect::<Vec<_>>()
        };
        let owners = holders().map(|holder| of(&holder.owner));
        let strongest = owners.max_by_key(Vec::len).unwrap_or_default();
        if strongest.len() >= self.needed {
            return self.held(strongest);
        }
        let free =
            count(|node| node.holder.is_none() && node.abstains.is_none() && node.error.is_none());
        // A node without a vote has restarted, and may have lost the key of a holder.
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

    /// One owner has it on a majority.
    fn held(&self, mut holders: Vec<&Holder>) -> LockStatus {
        let forced = holders.iter().filter(|holder| holder.owner.was_forced());
        // The others are no majority.
        let is_forced = self.nodes.len() - forced.count() < self.needed;
        // The longest first. A lock without a TTL is the longest.
        holders.sort_by_key(|holder| Reverse(holder.remaining.unwrap_or(Duration::MAX)));
        let remaining = holders
            .get(self.needed - 1)
            .and_then(|holder| holder.remaining);
        let mut owners = holders.iter().map(|holder| holder.owner.clone());
        let owner = owners.find(|owner| owner.was_forced() == is_forced);
        let owner = owner.unwrap_or_else(|| LockOwner(Box::default()));
        if is_forced {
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
                (left(*remaining), format!("{taken}{owner}"))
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

pub(super) fn left(remaining: Option<Duration>) -> String {
    match remaining {
        Some(remaining) => Rounded(remaining).to_string(),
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
                write!(f, "taken from {owner}, free within {}", left(*remaining))
            }
            Self::Free => f.write_str("free"),
            Self::Split => f.write_str("not held, but too few nodes would grant it"),
            Self::Unknown => f.write_str("unknown: too few nodes answered and have a vote"),
        }
    }
}

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::headed(["node", "remaining", "fence", "owner"]);
        for node in &self.nodes {
            table.push(node.cells());
        }
        let key = Visible(self.key.as_str());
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
        if let Some(last_run) = &self.last_run {
            writeln!(f, "last run: {last_run}, by {}", last_run.owner)?;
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
            writeln!(f, "run requested: {} ago", Long(age))?;
        }
        if !self.permits.is_empty() {
            write!(f, "\npermit 0 on each node:")?;
        }
        write!(f, "\n{table}")
    }
}
