//! Bounds the bodies of a handler that run without a caller. Each has returned its permit to the server's concurrency limit,
//! so after a stall they would keep a slow database too busy for any new request to finish in time.

use std::sync::Arc;

use crate::error::LockError;
use crate::lease::{LeaseInner, current};
use crate::options::{LockOptions, OnCancel};
use crate::quorum::Quorum;
use crate::util::mutex::Locked;

const MAX_ABANDONED: usize = 32;

/// Refuses a handler's call while too many of its bodies lack a caller. A nested call is part of work that has started.
pub(super) fn check(quorum: &Quorum, options: &LockOptions) -> Result<(), LockError> {
    if options.on_cancel != OnCancel::Handler || current::innermost().is_some() {
        return Ok(());
    }
    let handlers = &quorum.lifecycle.abandoned_handlers;
    if handlers.locked().get(options.name) < Some(&MAX_ABANDONED) {
        return Ok(());
    }
    let reason = format!(
        "{MAX_ABANDONED} calls of this handler still run after a disconnect or a timeout; add `on_cancel = stop` for work \
         that may be cut off, such as a long poll, or `on_cancel = finish` for no bound"
    );
    Err(LockError::overloaded(&options.first_key(), reason))
}

/// Counts a body until this value is dropped.
pub(super) struct Abandoned(Arc<LeaseInner>);

impl Abandoned {
    pub(super) fn count(lease: Arc<LeaseInner>) -> Self {
        let handlers = &lease.quorum.lifecycle.abandoned_handlers;
        *handlers.locked().entry(lease.options.name).or_default() += 1;
        Self(lease)
    }
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        let name = self.0.options.name;
        let mut handlers = self.0.quorum.lifecycle.abandoned_handlers.locked();
        if let Some(count) = handlers.remove(name).filter(|count| *count > 1) {
            handlers.insert(name, count - 1);
        }
    }
}
