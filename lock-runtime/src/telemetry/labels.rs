//! The values of labels. Each one is a time series of its own, so there are few.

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
    /// The result of a call that asked for a lock.
    Acquisition {
        Acquired = "acquired",
        Busy = "busy",
        /// The job is done already or not due, or the result is stored.
        Done = "already_done",
        NoQuorum = "no_quorum",
        /// The database has failed before the body.
        NoDatabase = "no_database",
        /// The request was invalid, or the manager is shutting down.
        Refused = "refused",
        /// The future of the call was dropped.
        Cancelled = "cancelled",
    }

    /// The result of one attempt on the nodes.
    QuorumOutcome {
        Granted = "granted",
        Busy = "busy",
        /// Enough nodes answered, but no client got a majority.
        Split = "split",
        Failed = "failed",
    }

    /// The result of a renewal.
    RenewalOutcome {
        Renewed = "renewed",
        /// Too few nodes answered. It is repeated while there is time.
        Inconclusive = "inconclusive",
        Lost = "lost",
    }

    /// How a function ended whose caller was dropped.
    Cancellation {
        /// It was dropped halfway.
        Stopped = "stopped",
        Finished = "finished",
        /// It returned an `Err`, or lost its lock.
        Failed = "failed",
        Panicked = "panicked",
    }

    /// What happened to a call with `remember`.
    ResultOutcome {
        /// The function ran, and a majority has its result.
        Fresh = "fresh",
        Replayed = "stored",
        Conflict = "conflict",
        Unreadable = "unreadable",
        Full = "nodes_full",
        /// The function ran, but its value cannot be stored.
        WithoutValue = "without_value",
        /// The function ran, but no majority has confirmed its result.
        Unconfirmed = "unconfirmed",
        /// The function ran, but the result of another run was chosen.
        Superseded = "superseded",
        /// A function has passed its point of no return, and has no result.
        InDoubt = "in_doubt",
        /// A result has replaced a mark that its function has neither written nor found.
        #[cfg_attr(not(feature = "remember"), allow(dead_code, reason = "it is for results"))]
        ReplacedMark = "replaced_mark",
    }

    /// How a call with `database` has ended, if it got as far as the database.
    TransactionOutcome {
        Committed = "committed",
        /// The table had a receipt.
        Replayed = "replayed",
        /// The body has returned an `Err`, has panicked, or was cancelled.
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
        /// Another client has the lock on a majority.
        Taken = "taken",
        /// The task that renews the lock has ended.
        RenewerGone = "renewer",
        ShutDown = "shutdown",
    }

    /// Why a node did not answer.
    Failure {
        /// It refused the request, or sent an unexpected answer.
        Refused = "refused",
        Silent = "timeout",
        Unreachable = "connection",
        /// It was not asked, because the result was clear before. This is not counted.
        NotAsked = "none",
    }
}

impl Acquisition {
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

/// The state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeState {
    /// It is connected, and answers.
    pub(crate) up: bool,
    /// Its vote counts.
    pub(crate) votes: bool,
}
