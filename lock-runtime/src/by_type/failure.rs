//! Extracts the error from a guarded function's return value and formats it, without requiring trait bounds.
//!
//! Method lookup follows `Deref` to the first wrapper whose bounds are met, so the generated code gets the most
//! specific implementation.

use std::fmt::{Debug, Display};
use std::ops::Deref;

use super::success::error_text;

/// Wraps a guarded function's return value, which can have any type. Only an `Err` is a failure.
#[derive(Debug)]
pub struct Returned<'a, T>(pub &'a T);

impl<T, E> Returned<'_, Result<T, E>> {
    /// Returns whether the function succeeded.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.0.is_ok()
    }

    /// Returns the function's error, if it failed.
    #[must_use]
    pub fn error(&self) -> Option<&E> {
        self.0.as_ref().err()
    }
}

impl<T> Deref for Returned<'_, T> {
    type Target = NoResult;

    fn deref(&self) -> &Self::Target {
        &NoResult(None)
    }
}

/// The fallback for a return value that is not a `Result`, which always counts as a success.
#[derive(Debug)]
pub struct NoResult(Option<!>);

impl NoResult {
    pub fn is_ok(&self) -> bool {
        self.0.is_none()
    }

    pub fn error(&self) -> Option<&!> {
        self.0.as_ref()
    }
}

/// Wraps an error of any type. Its `text()` method prefers `Display`, then `Debug`, and falls back to [`error_text`].
#[derive(Debug)]
pub struct ErrorText<'a, E>(WithDebug<'a, E>);

#[derive(Debug)]
pub struct WithDebug<'a, E>(WithoutTraits<'a, E>);

#[derive(Debug)]
pub struct WithoutTraits<'a, E>(&'a E);

impl<'a, E> ErrorText<'a, E> {
    /// Wraps the error.
    #[must_use]
    pub fn new(error: &'a E) -> Self {
        Self(WithDebug(WithoutTraits(error)))
    }
}

impl<E: Display> ErrorText<'_, E> {
    /// Formats the error with `{:#}`, which makes `anyhow` include its causes.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{:#}", self.0.0.0)
    }
}

impl<E: Debug> WithDebug<'_, E> {
    pub fn text(&self) -> String {
        format!("{:?}", self.0.0)
    }
}

impl<E: 'static> WithoutTraits<'_, E> {
    pub fn text(&self) -> String {
        error_text(self.0)
    }
}

impl<'a, E> Deref for ErrorText<'a, E> {
    type Target = WithDebug<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, E> Deref for WithDebug<'a, E> {
    type Target = WithoutTraits<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
