//! The types that describe one finding of a deployment check.

use std::fmt;
use std::sync::Arc;

pub use crate::node::connect_error::DownCause;

/// One finding of a [check](crate::LockManager::check). Its `Display` output contains the full text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The machine-readable category.
    pub kind: FindingKind,
    /// The affected nodes or servers. Empty if the finding concerns the whole deployment.
    pub nodes: Vec<Arc<str>>,
    /// What was found.
    pub summary: String,
    /// What can go wrong.
    pub impact: String,
    /// What to do about it.
    pub fix: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.severity)?;
        if !self.nodes.is_empty() {
            write!(f, "{}: ", self.nodes.join(", "))?;
        }
        writeln!(f, "{}", self.summary)?;
        writeln!(f, "    impact: {}", self.impact)?;
        write!(f, "    fix:    {}", self.fix)
    }
}

/// How serious a [`Finding`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Severity {
    /// For information only.
    Note,
    /// Locks work, but a further event could make them unavailable or unsafe.
    Warning,
    /// Locks are unsafe or unavailable, or a node can never vote.
    Problem,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Problem => "problem",
        })
    }
}

/// The category of a [`Finding`]. Its `summary` field has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FindingKind {
    /// Too few nodes can vote, so no lock can be acquired.
    NoQuorum,
    /// The node is unreachable or unusable.
    Down(DownCause),
    /// The node is new or was recently restarted or promoted, and its vote does not count yet.
    RecentlyRestarted,
    /// All nodes are new, and will vote from the first lock onwards.
    NewDeployment,
    /// The server is older than the versions that this crate is tested with.
    OldVersion,
    /// The server's `maxmemory-policy` lets it evict keys when it reaches `maxmemory`.
    Eviction,
    /// The server is using at least 60% of its `maxmemory`.
    MemoryNearlyFull,
    /// `maxmemory` is not set.
    NoMemoryLimit,
    /// The server rejects writes.
    RefusesWrites,
    /// The only node has Redis replicas, but none is required to acknowledge a lock. As a
    /// [`Problem`](Severity::Problem), it means that a node uses active replication, where both sides grant locks.
    ReplicasNotAsked,
    /// The node has fewer replicas than are required to acknowledge a lock.
    TooFewReplicas,
    /// The only node has exactly the required number of replicas, with none to spare.
    NoSpareReplica,
    /// The append-only file is disabled.
    NoAppendOnlyFile,
    /// The append-only file is synced too rarely: `appendfsync` is `no`, or `everysec` on the only node.
    Fsync,
    /// The server failed to write to its disk.
    DiskError,
    /// The Redis user lacks permissions that this crate uses.
    NotPermitted,
    /// The server lacks commands that this crate uses, because they were renamed or it is not Redis.
    UnknownCommands,
    /// Something could not be checked.
    NotChecked,
    /// The server does not send release notifications (`CLIENT TRACKING`).
    NoTracking,
    /// The connection is neither encrypted nor local.
    PlainText,
    /// The number of nodes is even.
    EvenNodes,
    /// There is only one node.
    OneNode,
    /// The node is an in-memory node in this process.
    Embedded,
    /// `node_timeout` is not much longer than a round trip.
    TightTimeout,
    /// `max_ttl` is not much longer than `node_timeout`.
    ShortMaxTtl,
    /// `max_ttl` is long, so a restarted node is excluded from the quorum for a long time.
    LongMaxTtl,
    /// The only node has more replicas than are required to acknowledge a lock, so a failover can lose a held lock.
    SomeReplicasNotAsked,
    /// The node is one of several, and its `INFO` output does not reveal every restart or failover.
    RestartsNotDetected,
    /// The state of the `lock_claims_v1` table, from [`WithDatabase::check`](crate::admin::WithDatabase::check).
    Database,
    /// A service refuses these settings or servers, which only `lockctl check` tolerates, or would refuse a Redis replica
    /// after a failover.
    NotAccepted,
}
