//! What a guarded function returns when its body did not run to its end.
//!
//! The generated code calls a function of one of these traits. If the return type does not implement it, the compiler
//! shows the message of the trait. It says what to write instead.

use crate::error::LockError;

/// Every return type. The value comes from `on_busy` or `on_error`.
pub trait Answer: Sized {
    /// Calls `answer`. This tells the compiler the types of the closure.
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
    /// The value that reports the error.
    fn from_lock_error(error: LockError) -> Self;
}

/// The error of a return type.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be made from a `LockError`",
    label = "if the lock is not acquired, the function has to return this error type",
    note = "add `on_error = |error| Err(…)` to the attribute: it turns the error into the return value",
    note = "or write `impl From<lock_runtime::LockError> for {Self}`, if the type is yours",
    note = "for axum's `StatusCode`, `(StatusCode, String)` and `Response`, enable the feature `axum` of `lock-runtime`"
)]
pub trait LockFailure {
    /// Converts the error with `From`. This trait gives the compiler a better message if that is missing.
    fn from_lock_error(error: LockError) -> Self;
}

#[diagnostic::do_not_recommend]
impl<E: From<LockError>> LockFailure for E {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

/// A return type that can report an outage. For functions with `on_busy`, which only covers a busy lock.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` cannot report an outage",
    label = "`on_busy` only covers a busy lock, and the function has to return something in an outage, too",
    note = "add `on_error = |error| …` to the attribute: it turns the error into the return value",
    note = "or return a `Result<_, E>` whose `E: From<lock_runtime::LockError>`, or `()` or `Option<_>`, for which an \
            outage is logged"
)]
pub trait FromOutage: Sized {
    /// The value after an error. If the type cannot contain the error, it was logged before.
    fn from_outage(error: LockError) -> Self;
}

/// A return type with a value for "skipped". For jobs and `on_busy = skip`, with `on_error`.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` has no value for a call that is skipped",
    label = "if the lock is busy or the work is already done, the function has to return without running",
    note = "return `Result<Option<_>, E>` to get `Ok(None)` for such a call, or return `Result<(), E>`, `Option<_>` or `()`",
    note = "or give the value in the attribute, such as `on_busy = Ok(0)`, or get an error with `on_busy = error`"
)]
pub trait SkipValue: Sized {
    /// The value for "skipped".
    fn skipped() -> Self;
}

/// A return type that can also report an outage. For jobs and `on_busy = skip`, without `on_error`.
#[diagnostic::on_unimplemented(
    message = "a function under `#[distributed_lock]` that returns `{Self}` has no value for a call that is skipped",
    label = "if the lock is busy or the work is already done, the function has to return without running",
    note = "return `Result<Option<_>, E>` to get `Ok(None)` for such a call, or return `Result<(), E>`, `Option<_>` or `()`",
    note = "or give the value in the attribute, such as `on_busy = Ok(0)`, or get an error with `on_busy = error`"
)]
pub trait Skipped: SkipValue + FromOutage {
    /// The value for "skipped" if the lock is busy or the job is done. Otherwise, the value that reports the error.
    #[must_use]
    fn skip(error: LockError) -> Self {
        if error.is_for_on_busy() {
            Self::skipped()
        } else {
            Self::from_outage(error)
        }
    }
}

impl<T, E: LockFailure> FromLockError for Result<T, E> {
    fn from_lock_error(error: LockError) -> Self {
        Err(E::from_lock_error(error))
    }
}

impl<T, E: LockFailure> FromOutage for Result<T, E> {
    fn from_outage(error: LockError) -> Self {
        Err(E::from_lock_error(error))
    }
}

impl FromOutage for () {
    fn from_outage(error: LockError) -> Self {
        // In a debug build, so that a test of such a function cannot pass without running it.
        let is_mistake = matches!(error, LockError::NotConfigured { .. });
        assert!(!is_mistake || !cfg!(debug_assertions), "{error}");
    }
}

impl<T> FromOutage for Option<T> {
    fn from_outage(error: LockError) -> Self {
        <()>::from_outage(error);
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
