//! The part of a lease that the local queue and the pending requests share.

use std::sync::OnceLock;
use std::time::Instant;

use super::expiry::Expiry;
use crate::telemetry::CallLosses;

/// One call's hold on its locks. It can outlive the lease, because the responses to the release arrive later.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) expiry: Expiry,
    pub(crate) losses: CallLosses,
    /// The deadline that the lease had when it was released. Until then, the release must find the lock on the nodes.
    /// It is not set for a lost lease, or if the database is the lock.
    pub(crate) last_deadline: OnceLock<Instant>,
}

impl Tenure {
    pub(crate) fn new(expiry: Expiry, losses: CallLosses) -> Self {
        Self {
            expiry,
            losses,
            last_deadline: OnceLock::new(),
        }
    }
}
