//! Maps errors to HTTP status codes and to `io::Error`.

use std::io;

use super::LockError;

impl LockError {
    /// Returns the HTTP status code for this error, for use with any web framework.
    ///
    /// | Status | Error |
    /// |---|---|
    /// | 400 | An invalid key, because keys are usually built from client input |
    /// | 409 | The job is already done or not due |
    /// | 422 | The idempotency key was used with other parameters or a different `request` |
    /// | 429 | The lock is busy |
    /// | 500 | A programming or configuration error, an unreadable record, a lost lock, an in-doubt key, a refused transaction or an unconfirmed commit. Some of the work may have been done. |
    /// | 503 | An outage, overload, shutdown, full nodes or a rollback. The client can retry. |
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

/// Allows a guarded function to return `io::Result`.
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
