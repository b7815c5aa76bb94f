//! How the body of a call has ended, and the result that it leaves for the release.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use super::result::FreshResult;
use crate::error::LockError;
use crate::util::mutex::Locked;

#[derive(Debug, Default)]
pub(crate) struct Ending {
    /// How the body has ended, and whether the manager was shutting down by then.
    end: OnceLock<(BodyEnd, bool)>,
    /// The error with which the library has ended the call. A function that returns `()` or an `Option` discards it.
    error: OnceLock<Box<LockError>>,
    /// Whether the call succeeded or the database showed its work as already done. Stays `false` if its transaction
    /// failed to commit.
    has_succeeded: AtomicBool,
    result: Mutex<Option<Box<FreshResult>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    Returned,
    Lost,
    Panicked,
    Cancelled,
}

impl Ending {
    pub(super) fn record(&self, body: BodyEnd, is_shutting_down: bool) {
        self.end.get_or_init(|| (body, is_shutting_down));
    }

    pub(crate) fn body(&self) -> Option<BodyEnd> {
        Some(self.end.get()?.0)
    }

    /// Whether the body ended as an expected part of a shutdown, which a panic never is. `None` if it has not ended.
    pub(crate) fn was_for_shutdown(&self) -> Option<bool> {
        let (body, was_shutting_down) = *self.end.get()?;
        Some(was_shutting_down && body != BodyEnd::Panicked)
    }

    pub(crate) fn record_error(&self, error: &LockError) {
        self.error.get_or_init(|| Box::new(error.clone()));
    }

    pub(crate) fn error(&self) -> Option<&LockError> {
        self.error.get().map(Box::as_ref)
    }

    pub(super) fn succeed(&self, result: Option<FreshResult>) {
        self.has_succeeded.store(true, Ordering::Release);
        *self.result.locked() = result.map(Box::new);
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.has_succeeded.load(Ordering::Acquire)
    }

    pub(super) fn take_result(&self) -> Option<Box<FreshResult>> {
        self.result.locked().take()
    }
}
