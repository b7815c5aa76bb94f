//! Bounds the bodies of a handler that run without a caller. Each has returned its permit to the server's concurrency limit,
//! so after a stall they would keep a slow database too busy for any new request to finish in time.
//!
//! Each call that ends with its caller offsets one such body, because it shows that they are not in the way. The bound
//! therefore applies only while most calls are abandoned.

use std::sync::Arc;

use crate::error::LockError;
use crate::lease::current;
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{LockOptions, OnCancel};

const MAX_ABANDONED: usize = 32;

/// Refuses a handler's call while too many of its bodies lack a caller. A nested call is part of work that has started.
pub(super) fn check(manager: &ManagerInner, options: &LockOptions) -> Result<(), LockError> {
    if options.on_cancel != OnCancel::Handler
        || current::innermost().is_some()
        || manager.abandoned.excess(options.name) < MAX_ABANDONED
    {
        return Ok(());
    }
    let reason = format!(
        "at least {MAX_ABANDONED} calls of this handler still run after a disconnect or a timeout; add `on_cancel = stop` for \
         work that may be cut off, such as a long poll, or `on_cancel = finish` for no bound"
    );
    Err(LockError::overloaded(&options.first_key(), reason))
}

/// The count of one handler in its manager.
pub(super) struct Bound {
    manager: Arc<ManagerInner>,
    name: &'static str,
}

impl Bound {
    pub(super) fn of(request: &LockRequest) -> Option<Self> {
        Some(Self {
            manager: request.find_manager().ok()?,
            name: request.options.name,
        })
    }

    pub(super) fn count_answer(self) {
        self.manager.abandoned.offset(self.name);
    }

    pub(super) fn count_abandoned(self) -> Abandoned {
        self.manager.abandoned.add(self.name);
        Abandoned(self)
    }
}

/// Counts a body until this value is dropped.
pub(super) struct Abandoned(Bound);

impl Drop for Abandoned {
    fn drop(&mut self) {
        self.0.manager.abandoned.remove(self.0.name);
    }
}
