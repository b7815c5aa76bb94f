//! The findings of a check, as data.

use std::fmt;
use std::sync::Arc;

pub use crate::node::connect_error::DownCause;

/// One result of a [check](crate::LockManager::check). Print it for all of its text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// What it is about, for programs.
    pub kind: FindingKind,
    /// The affected nodes or servers. Empty if it is about the whole deployment.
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
    /// Good to know.
    Note,
    /// Locks work, but another event can stop them or make them unsafe.
    Warning,
    /// Locks are unsafe or not available, or a node never votes.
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

/// What a [`Finding`] is about. The field `summary` has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FindingKind {
    /// Too few nodes can vote, so no lock can be acquired.
    NoQuorum,
    /// It cannot be reached or used.
    Down(DownCause),
    /// It restarted recently, and its vote does not count yet.
    RecentlyRestarted,
    /// All nodes are new, and vote from the first lock on.
    NewDeployment,
    /// The server is older than the versions that locks are tested with.
    OldVersion,
    /// It deletes keys when its memory is full.
    Eviction,
    /// It uses 90 % of its memory or more.
    MemoryNearlyFull,
    /// There is no `maxmemory`.
    NoMemoryLimit,
    /// The server takes no writes.
    RefusesWrites,
    /// The only node has replicas, but none of them has to confirm a lock.
    ReplicasNotAsked,
    /// It has fewer replicas than must confirm a lock.
    TooFewReplicas,
    /// The only node has exactly as many replicas as must confirm a lock.
    NoSpareReplica,
    /// There is no append-only file.
    NoAppendOnlyFile,
    /// The append-only file is not synced with every write.
    Fsync,
    /// It could not write something to its disk.
    DiskError,
    /// The user lacks permissions that locks need.
    NotPermitted,
    /// The server does not know commands that locks need: they were renamed, or it is not Redis.
    UnknownCommands,
    /// Something could not be checked.
    NotChecked,
    /// It does not report releases.
    NoTracking,
    /// The connection is not encrypted.
    PlainText,
    /// An even number of nodes.
    EvenNodes,
    /// There is only one node.
    OneNode,
    /// It is an embedded node in this process.
    Embedded,
    /// `node_timeout` is not much longer than a round trip.
    TightTimeout,
    /// `max_ttl` is not much longer than `node_timeout`.
    ShortMaxTtl,
    /// `max_ttl` is long, and so is the time for which a restarted node has no vote.
    LongMaxTtl,
    /// The only node has more replicas than must confirm a lock, so a failover can lose a held lock.
    SomeReplicasNotAsked,
    /// It is one of several nodes, and `INFO` does not show every restart or failover.
    RestartsNotDetected,
    /// The state of the table `lock_claims_v1`, from [`WithDatabase::check`](crate::WithDatabase::check).
    Database,
}
