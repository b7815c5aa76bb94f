//! The result of inspecting a lock.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::{LockStatus, Run};
use crate::error::LastRun;
use crate::key::LockKey;
use crate::node::Holder;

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
    /// Whether the key belongs to a job that has been scheduled or has run, even if its last run was cleared. It is `false` for a leader.
    pub is_job: bool,
    /// Whether [`repeat`](crate::LockManager::repeat) has scheduled the job.
    pub is_scheduled: bool,
    /// Whether a scheduled job is not running, although it has not succeeded for a due time of `cron` that is over a minute ago,
    /// or within the period of [`every`](crate::LockRequest::every) and its margin.
    pub is_overdue: bool,
    /// What the service replicas have last said about a job of `repeat`, or a leader with [`restart`](crate::Lead::restart).
    pub announcement: Option<Announcement>,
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
    /// How many of `runs` began after the last success.
    pub(super) runs_since_success: usize,
    /// How many runs the job keeps: ten, or only its latest.
    pub(super) max_runs: usize,
    /// The due time after the last success, by the current schedule if that is later.
    pub(super) next_due: Option<SystemTime>,
}

/// A job or a leader, as each service replica that has it announces it every five minutes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Announcement {
    /// The name in logs and metrics. Invisible characters are escaped, and a long name is cut.
    pub name: String,
    /// A job's schedule, such as `cron 0 3 * * * in UTC` or `every 5m`. `None` for a leader.
    pub schedule: Option<String>,
    /// The time of the last announcement or run, if that is over 15 minutes ago, so that no replica seems to have it any more.
    pub absent_since: Option<SystemTime>,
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

impl Inspection {
    /// Returns the lock's state across all nodes. It can appear [split](LockStatus::Split) while the lock changes
    /// owner.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        LockStatus::of(&self.nodes)
    }

    /// Returns how many nodes have a [pause](crate::LockManager::pause). One on a minority does not hold the lock, but leaves
    /// fewer nodes that may fail.
    #[must_use]
    pub fn paused_nodes(&self) -> usize {
        let holders = self.nodes.iter().filter_map(|node| node.holder.as_ref());
        holders.filter(|holder| holder.owner.is_pause()).count()
    }

    /// Whether the key belongs to an announced leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.announcement.iter().any(|it| it.schedule.is_none())
    }

    /// Whether the job is known to be called outside `repeat`, as an inner job is. `lockctl` calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn is_outside_repeat(&self) -> bool {
        self.max_runs == 1 && !self.is_scheduled
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.nodes.iter().any(|node| node.is_unreadable)
    }

    /// Whether a pause or a request for a run can have an effect on the key, so that it is not mistyped. `lockctl` calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn is_known(&self) -> bool {
        let has_holder = self.nodes.iter().any(|node| node.holder.is_some());
        let has_work = self.is_job || self.is_leader();
        has_work || !self.permits.is_empty() || has_holder || self.is_unreadable()
    }

    /// Whether anything is stored under the key, or that is unknown. `lockctl` calls this.
    #[doc(hidden)]
    #[must_use]
    pub fn is_used(&self) -> bool {
        let has_fence = self.nodes.iter().any(|node| node.fence.is_some());
        self.has_own_row() || self.is_known() || self.result.is_some() || has_fence
    }

    /// Whether the lock itself needs a row in a listing, regardless of its other permits.
    pub(super) fn has_own_row(&self) -> bool {
        let has_job = self.last_run.is_some() || self.is_scheduled || !self.runs.is_empty();
        let has_request = self.paused_nodes() > 0 || self.run_requested.is_some();
        let is_taken = self.status() != LockStatus::Free || self.doubt.is_some();
        is_taken || has_job || has_request || self.is_leader() || self.is_unreadable()
    }
}
