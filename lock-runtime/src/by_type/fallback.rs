//! Produces a guarded function's return value when the call ends with a `LockError`.
//!
//! The generated code calls one of these traits. If the return type does not implement it, the compiler shows the
//! trait's diagnostic, which explains what to write instead.

use crate::call::report::{report_refused_job, report_skip_without_install, report_unreturned};
use crate::error::LockError;

/// Produces the return value from an `on_busy` or `on_error` handler. It is implemented for every type.
pub trait Answer: Sized {
    /// Calls the handler. Passing it through this function lets the compiler infer the closure's types.
    fn answer(error: LockError, answer: impl FnOnce(LockError) -> Self) -> Self {
        answer(error)
    }
}

impl<T> Answer for T {}

/// A return type that can carry any [`LockError`].
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` cannot report that it did not run",
    label = "if the lock is not acquired, the function has to return something else",
    note = "add `on_error = |error| …` to the attribute: it turns the error into the return value",
    note = "or return a `Result<_, E>` whose `E: From<lock_runtime::LockError>` (`LockError` itself, `io::Error`, \
            `anyhow::Error` and `Box<dyn Error + Send + Sync>` are such types)",
    note = "or write `on_busy = skip`, if the function returns `()`, `Option<_>`, `Result<(), E>` or \
            `Result<Option<_>, E>`"
)]
pub trait FromLockError: Sized {
    /// Converts the error to a return value.
    fn from_lock_error(error: LockError) -> Self;
}

/// The error type of a guarded function's `Result`, which must be convertible from [`LockError`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be made from a `LockError`",
    label = "if the lock is not acquired, the function has to return this error type",
    note = "add `on_error = |error| Err(…)` to the attribute: it turns the error into the return value",
    note = "or write `impl From<lock_runtime::LockError> for {Self}`, if the type is yours",
    note = "for axum's `StatusCode`, `(StatusCode, String)` and `Response`, enable the `axum` feature of `lock-runtime`"
)]
pub trait LockFailure {
    /// Converts the error with `From`. Going through this trait gives a better diagnostic if that conversion is
    /// missing.
    fn from_lock_error(error: LockError) -> Self;
}

#[diagnostic::do_not_recommend]
impl<E: From<LockError>> LockFailure for E {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

/// A return type that can handle an outage. A function needs it if it has no `on_error` and its `on_busy` is not
/// `error`, because `on_busy` does not cover outages.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` cannot report an outage",
    label = "`on_busy` only covers a busy lock, and the function has to return something in an outage, too",
    note = "add `on_error = |error| …` to the attribute: it turns the error into the return value",
    note = "or return a `Result<_, E>` whose `E: From<lock_runtime::LockError>`, or `()` or `Option<_>`, for which an \
            outage is logged"
)]
pub trait FromOutage: Sized {
    /// Converts the error to a return value. A type that cannot carry the error discards it, since the call has already
    /// logged it under `name`. In debug builds, such a type panics on `NotConfigured`.
    fn from_outage(error: LockError, name: &'static str, is_job: bool, has_manager: bool) -> Self;
}

/// A return type with a value for a skipped call. `on_busy = skip`, the default for jobs, needs it if `on_error`
/// handles the other errors.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` has no value for a call that is skipped",
    label = "if the lock is busy or the work is already done, the function has to return without running",
    note = "return `Result<Option<_>, E>` to get `Ok(None)` for such a call, or return `Result<(), E>`, `Option<_>` or `()`",
    note = "or give the value in the attribute, such as `on_busy = Ok(0)`, or get an error with `on_busy = error`"
)]
pub trait SkipValue: Sized {
    /// Returns the value for a skipped call.
    fn skipped() -> Self;
}

/// A return type that handles both a skipped call and an outage. `on_busy = skip`, the default for jobs, needs it if
/// there is no `on_error`.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` has no value for a call that is skipped",
    label = "if the lock is busy or the work is already done, the function has to return without running",
    note = "return `Result<Option<_>, E>` to get `Ok(None)` for such a call, or return `Result<(), E>`, `Option<_>` or `()`",
    note = "or give the value in the attribute, such as `on_busy = Ok(0)`, or get an error with `on_busy = error`"
)]
pub trait Skipped: SkipValue + FromOutage {
    /// Returns the value for a skipped call if `on_busy` covers the error, as with a busy lock or a job that is done.
    /// Treats any other error as an outage.
    #[must_use]
    fn skip(error: LockError, name: &'static str, is_job: bool, has_manager: bool) -> Self {
        if error.is_for_on_busy() {
            Self::skipped()
        } else {
            Self::from_outage(error, name, is_job, has_manager)
        }
    }
}

impl<T, E: LockFailure> FromLockError for Result<T, E> {
    fn from_lock_error(error: LockError) -> Self {
        Err(E::from_lock_error(error))
    }
}

impl<T, E: LockFailure> FromOutage for Result<T, E> {
    fn from_outage(error: LockError, _: &'static str, _: bool, _: bool) -> Self {
        Err(E::from_lock_error(error))
    }
}

impl FromOutage for () {
    fn from_outage(error: LockError, name: &'static str, is_job: bool, has_manager: bool) -> Self {
        // Panic in debug builds if no manager is configured, so that a test cannot pass without running the body.
        let is_unconfigured = matches!(error, LockError::NotConfigured { .. });
        assert!(!is_unconfigured || !cfg!(debug_assertions), "{error}");
        report_unreturned(name, &error);
        if !has_manager {
            report_skip_without_install(name, &error);
        }
        if is_job {
            report_refused_job(name, &error);
        }
    }
}

impl<T> FromOutage for Option<T> {
    fn from_outage(error: LockError, name: &'static str, is_job: bool, has_manager: bool) -> Self {
        <()>::from_outage(error, name, is_job, has_manager);
        None
    }
}

impl SkipValue for () {
    fn skipped() -> Self {}
}

impl<T> SkipValue for Option<T> {
    fn skipped() -> Self {
        None
    }
}

impl<E> SkipValue for Result<(), E> {
    fn skipped() -> Self {
        Ok(())
    }
}

impl<T, E> SkipValue for Result<Option<T>, E> {
    fn skipped() -> Self {
        Ok(None)
    }
}

impl Skipped for () {}
impl<T> Skipped for Option<T> {}
impl<E: LockFailure> Skipped for Result<(), E> {}
impl<T, E: LockFailure> Skipped for Result<Option<T>, E> {}
