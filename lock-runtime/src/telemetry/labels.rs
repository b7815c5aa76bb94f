//! The values of metric labels. Each value creates a separate time series, so the sets are kept small.

use crate::error::LockError;

macro_rules! labels {
    ($($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $label:literal),+ $(,)? })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            #[cfg(any(feature = "metrics", feature = "metrics-025"))]
            pub(crate) const LABELS: &[&str] = &[$($label),+];

            #[cfg_attr(not(any(feature = "metrics", feature = "metrics-025")), allow(dead_code, reason = "most labels are for metrics"))]
            pub(crate) const fn label(self) -> &'static str {
                match self {
                    $(Self::$variant => $label,)+
                }
            }
        }
    )+};
}

labels! {
    /// The outcome of a call's wait for its lock.
    AcquisitionOutcome {
        Acquired = "acquired",
        Busy = "busy",
        /// The job is already done or not yet due, or a stored result exists.
        Done = "already_done",
        NoQuorum = "no_quorum",
        /// The database failed before the body started.
        NoDatabase = "no_database",
        /// The call failed for any other reason, such as an invalid request, full nodes or a shutdown.
        Refused = "refused",
        /// The call's future was dropped.
        Cancelled = "cancelled",
    }

    /// The outcome of one attempt to acquire a lock from the nodes.
    QuorumOutcome {
        Granted = "granted",
        Busy = "busy",
        /// Enough nodes responded, but no client got a majority.
        Split = "split",
        Failed = "failed",
        /// The attempt was rejected without a request, because the servers are overloaded.
        Overloaded = "overloaded",
    }

    /// The outcome of a renewal.
    RenewalOutcome {
        Renewed = "renewed",
        /// Too few nodes confirmed or refused the renewal. It is retried while the lease is still valid.
        Inconclusive = "inconclusive",
        Lost = "lost",
    }

    /// How a function ended after its caller was dropped.
    Cancellation {
        /// The function was cancelled partway through.
        Stopped = "stopped",
        Finished = "finished",
        /// The function returned an `Err` or lost its lock, or its commit failed.
        Failed = "failed",
        Panicked = "panicked",
    }

    /// What happened to a call with `remember`.
    ResultOutcome {
        /// The function ran, and its result was stored.
        Fresh = "fresh",
        Replayed = "stored",
        Conflict = "conflict",
        Unreadable = "unreadable",
        Full = "nodes_full",
        /// The function ran, but its value cannot be stored.
        WithoutValue = "without_value",
        /// The function ran, but the write of its result was not confirmed.
        Unconfirmed = "unconfirmed",
        /// The function ran, but the result of another run was chosen.
        Superseded = "superseded",
        /// This call or an earlier one left the key in doubt, with an in-doubt marker but no result.
        InDoubt = "in_doubt",
    }

    /// The outcome of a call with `database`, if it got as far as the database.
    TransactionOutcome {
        Committed = "committed",
        /// The table already had an idempotency record for the call.
        Replayed = "replayed",
        /// The body returned an `Err`, panicked or was cancelled.
        Failed = "failed",
        NoDatabase = "no_database",
        RolledBack = "rolled_back",
        Refused = "cannot_commit",
        Unknown = "commit_unknown",
        Lost = "lost",
    }

    /// Why a lock was lost.
    Loss {
        Expired = "expired",
        MaxHold = "max_hold",
        /// The lock vanished from the nodes, another client took it or claimed its database rows, or an operator released
        /// it by force.
        Taken = "taken",
        Paused = "paused",
        /// The task that renews the lock has ended.
        RenewerGone = "renewer",
        ShutDown = "shutdown",
    }

    /// Why a request to a node failed.
    Failure {
        /// The node refused the request or sent an unexpected response.
        Refused = "refused",
        Silent = "timeout",
        Unreachable = "connection",
        /// A limit or decision of this client stopped the request, for example because the attempt had already ended.
        /// The metrics do not count this.
        NotAsked = "none",
    }
}

impl AcquisitionOutcome {
    pub(crate) fn of(error: &LockError) -> Self {
        match error {
            LockError::Busy { .. } => Self::Busy,
            LockError::AlreadyDone { .. } | LockError::NotDue { .. } => Self::Done,
            LockError::NoQuorum { .. } => Self::NoQuorum,
            LockError::DatabaseDown { .. }
            | LockError::RolledBack { .. }
            | LockError::CommitUnknown { .. } => Self::NoDatabase,
            _ => Self::Refused,
        }
    }
}

impl TransactionOutcome {
    pub(crate) fn of(error: &LockError) -> Option<Self> {
        Some(match error {
            LockError::DatabaseDown { .. } => Self::NoDatabase,
            LockError::RolledBack { .. } => Self::RolledBack,
            LockError::TransactionRefused { .. } | LockError::InvalidTick { .. } => Self::Refused,
            LockError::CommitUnknown { .. } => Self::Unknown,
            LockError::Lost { .. } => Self::Lost,
            _ => return None,
        })
    }
}

/// The state of a node, as its gauges report it. For a Redis Cluster, each flag is set if it holds for servers that
/// together own a majority of the slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeState {
    /// Whether the node is connected and responding.
    pub(crate) up: bool,
    /// Identifies where the node keeps its locks. It is only set while the node's vote counts.
    pub(crate) id: Option<u32>,
}

impl NodeState {
    pub(crate) fn votes(self) -> bool {
        self.id.is_some()
    }
}
