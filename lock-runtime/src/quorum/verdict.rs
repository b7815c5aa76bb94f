//! Why an attempt has not acquired its lock: the work is already done, or the call is rejected.

pub(super) mod refusal;

use crate::error::LockError;
use crate::key::LockKey;
use crate::node::StoredValue;

/// Why a caller did not get the lock.
#[derive(Clone, Debug)]
pub(crate) enum NotAcquired {
    /// The work is already done, as this last-run record or stored result proves.
    Done(StoredValue),
    Error(LockError),
}

impl From<LockError> for NotAcquired {
    fn from(error: LockError) -> Self {
        Self::Error(error)
    }
}

impl NotAcquired {
    /// Converts to an error, for a caller that cannot use the last-run record or stored result.
    pub(crate) fn into_error(self, key: &LockKey) -> LockError {
        match self {
            Self::Error(error) => error,
            Self::Done(StoredValue::Run(run)) => LockError::already_done(key, (&run).into()),
            Self::Done(StoredValue::Result(_)) => LockError::needs_remember(key),
        }
    }
}
