//! Bounds the bodies of a handler that run without a caller. Each has returned its permit to the server's concurrency limit,
//! so after a stall they would keep a slow database too busy for any new request to finish in time.
//!
//! Each call that ends with its caller offsets one such body, because it shows that they are not in the way. The bound
//! therefore applies only while most calls are abandoned.
//!
//! Each handler has its own bound of 32. One client's burst of disconnects can reach it, whereas a stall that most
//! requests bypass does not. It does not apply to a call under another lock, to a handler that returns `()`, or with an
//! explicit `on_cancel`.

use std::sync::Arc;

use crate::lease::current;
use crate::manager::abandoned::HandlerId;
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{LockOptions, OnCancel};

const MAX_ABANDONED: usize = 32;

/// Returns the reason to refuse a handler's call, if too many of its bodies lack a caller. A nested call is part of work
/// that has started.
pub(super) fn refusal(manager: &ManagerInner, options: &LockOptions) -> Option<String> {
    let count = id(options).map_or(0, |handler| manager.abandoned.count(handler));
    if count < MAX_ABANDONED || current::innermost().is_some() {
        return None;
    }
    Some(format!(
        "at least {MAX_ABANDONED} calls of this handler still run after a disconnect or a timeout; add `on_cancel = stop` for \
         work that may be cut off, such as a long poll, or `on_cancel = finish` for no bound"
    ))
}

fn id(options: &LockOptions) -> Option<HandlerId> {
    (options.on_cancel == OnCancel::Handler).then_some((options.name, options.attribute?))
}

/// The count of one handler in its manager.
pub(super) struct Bound {
    manager: Arc<ManagerInner>,
    handler: HandlerId,
}

impl Bound {
    pub(super) fn of(request: &LockRequest) -> Option<Self> {
        Some(Self {
            manager: request.find_manager().ok()?,
            handler: id(&request.options)?,
        })
    }

    pub(super) fn count_answer(self) {
        self.manager.abandoned.offset(self.handler);
    }

    pub(super) fn count_abandoned(self) -> Abandoned {
        let number = self.manager.abandoned.add(self.handler);
        Abandoned {
            bound: self,
            number,
        }
    }
}

/// Counts a body until this value is dropped, or a later call offsets it.
pub(super) struct Abandoned {
    bound: Bound,
    number: u64,
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        let Bound { manager, handler } = &self.bound;
        manager.abandoned.remove(*handler, self.number);
    }
}
