//! The status of an error, for HTTP and for `io::Error`.

use std::io;

use super::LockError;

impl LockError {
    /// The HTTP status for this error, in any web framework.
    ///
    /// | status | error |
    /// |---|---|
    /// | 429 | the lock is busy |
    /// | 409 | the job is done already, or is not due |
    /// | 503 | an outage, an overload, a shutdown, full nodes or a rollback: the client may try again |
    /// | 422 | the key of `remember` was used for another `request` |
    /// | 400 | an invalid key, because keys are made from the client's input |
    /// | 500 | a mistake in the program, a lost lock, a key in doubt or a commit without an answer: a part of the work may be done |
    #[must_use]
    pub fn http_status(&self) -> u16 {
        match self {
            Self::Busy { .. } => 429,
            Self::AlreadyDone { .. } | Self::NotDue { .. } => 409,
            Self::Conflict { .. } => 422,
            Self::NoQuorum { .. }
            | Self::NodesFull { .. }
            | Self::Overloaded { .. }
            | Self::ShuttingDown { .. }
            | Self::DatabaseDown { .. }
            | Self::RolledBack { .. } => 503,
            Self::InvalidKey { .. } => 400,
            Self::Lost { .. }
            | Self::AlreadyHeld { .. }
            | Self::InvalidTtl { .. }
            | Self::InvalidTick { .. }
            | Self::InvalidCall { .. }
            | Self::Unreadable { .. }
            | Self::NotConfigured { .. }
            | Self::InDoubt { .. }
            | Self::TransactionRefused { .. }
            | Self::CommitUnknown { .. } => 500,
        }
    }
}

/// A guarded function can return `io::Result`.
impl From<LockError> for io::Error {
    fn from(error: LockError) -> Self {
        let kind = match error {
            LockError::Busy { .. } | LockError::NotDue { .. } => io::ErrorKind::WouldBlock,
            LockError::AlreadyDone { .. } => io::ErrorKind::AlreadyExists,
            LockError::Lost { .. } => io::ErrorKind::TimedOut,
            LockError::Unreadable { .. } => io::ErrorKind::InvalidData,
            LockError::NodesFull { .. } => io::ErrorKind::StorageFull,
            LockError::AlreadyHeld { .. } => io::ErrorKind::Deadlock,
            LockError::InvalidKey { .. }
            | LockError::InvalidTtl { .. }
            | LockError::InvalidCall { .. }
            | LockError::Conflict { .. }
            | LockError::InvalidTick { .. } => io::ErrorKind::InvalidInput,
            LockError::NoQuorum { .. }
            | LockError::InDoubt { .. }
            | LockError::DatabaseDown { .. }
            | LockError::RolledBack { .. }
            | LockError::TransactionRefused { .. }
            | LockError::CommitUnknown { .. }
            | LockError::NotConfigured { .. }
            | LockError::Overloaded { .. }
            | LockError::ShuttingDown { .. } => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
