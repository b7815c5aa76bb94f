//! Determines whether a body's return value is a success, and formats its error for the log.

use std::any::{Any, type_name};
use std::error::Error;
use std::io;

use crate::error::LockError;
use crate::util::fmt::with_sources;

/// The return type of a job.
#[diagnostic::on_unimplemented(
    message = "a job that returns `{Self}` cannot report whether it has succeeded",
    label = "a job runs again if it has failed",
    note = "return `()`, `Option<_>` or `Result<_, E>`; only an `Err` means that it failed"
)]
pub trait JobResult {
    /// Returns whether the job succeeded.
    fn is_success(&self) -> bool;

    /// Returns the error message to log, if the job failed.
    fn error_text(&self) -> Option<String>
    where
        Self: 'static,
    {
        None
    }
}

impl JobResult for () {
    fn is_success(&self) -> bool {
        true
    }
}

impl<T> JobResult for Option<T> {
    fn is_success(&self) -> bool {
        true
    }
}

impl<T, E> JobResult for Result<T, E> {
    fn is_success(&self) -> bool {
        self.is_ok()
    }

    fn error_text(&self) -> Option<String>
    where
        Self: 'static,
    {
        self.as_ref().err().map(error_text)
    }
}

/// The return type of a closure that may end after its caller was dropped.
#[diagnostic::on_unimplemented(
    message = "`finish_on_cancel` cannot know whether a closure that returns `{Self}` has failed",
    label = "a failure is logged if the caller is gone",
    note = "return `()`, `Option<_>` or `Result<_, E>`; only an `Err` means that it failed"
)]
pub trait Fallible {
    /// Returns whether the closure succeeded.
    fn is_ok(&self) -> bool;

    /// Returns the error message to log, if the closure failed.
    fn failure_text(&self) -> Option<String>
    where
        Self: 'static;
}

#[diagnostic::do_not_recommend]
impl<T: JobResult> Fallible for T {
    fn is_ok(&self) -> bool {
        self.is_success()
    }

    fn failure_text(&self) -> Option<String>
    where
        Self: 'static,
    {
        self.error_text()
    }
}

/// Formats an error without trait bounds, by downcasting it to common error types. For any other type, the message only
/// names the type.
pub fn error_text<E: 'static>(error: &E) -> String {
    fn text<T: ToString + 'static>(error: &dyn Any) -> Option<String> {
        error.downcast_ref().map(T::to_string)
    }
    let any: &dyn Any = error;
    if let Some(error) = any.downcast_ref::<io::Error>() {
        return with_sources(error.to_string(), error.source());
    }
    if let Some(error) = any.downcast_ref::<Box<dyn Error + Send + Sync>>() {
        return with_sources(error.to_string(), error.source());
    }
    text::<LockError>(error)
        .or_else(|| text::<String>(error))
        .or_else(|| text::<&str>(error))
        .unwrap_or_else(|| format!("an error of the type `{}`", type_name::<E>()))
}

/// The return type of a function with `transaction`.
#[diagnostic::on_unimplemented(
    message = "with `transaction`, `Ok` commits and `Err` rolls back: return `Result<T, E>`, where `E: From<LockError>`",
    label = "`{Self}` is not a `Result`"
)]
pub trait Commits {
    /// Returns whether the transaction should commit after the body returns this value.
    fn commits(&self) -> bool;
}

#[diagnostic::do_not_recommend]
impl<T, E> Commits for Result<T, E> {
    fn commits(&self) -> bool {
        self.is_ok()
    }
}
