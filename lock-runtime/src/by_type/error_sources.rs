//! Appends the `source()` chain to the message of a user's error, without requiring a trait bound.
//!
//! As in [`failure`](super::failure), method lookup follows `Deref` to the first wrapper whose bounds the error meets.
//! The method name has a prefix, because a user's blanket trait with the same name would take precedence.

use std::error::Error;
use std::ops::Deref;

use crate::util::fmt::with_sources;

/// Wraps an error of any type, and handles the types that implement `Error`.
#[derive(Debug)]
#[non_exhaustive]
pub struct ErrorSources<'a, E>(BehindPointer<'a, E>);

/// Handles pointers such as `Box<dyn Error>`, which do not implement `Error` themselves.
#[derive(Debug)]
#[non_exhaustive]
pub struct BehindPointer<'a, E>(&'a E);

/// Handles all other types.
#[derive(Debug)]
#[non_exhaustive]
pub struct NoSources;

impl<'a, E> ErrorSources<'a, E> {
    /// Wraps the error.
    #[must_use]
    pub fn new(error: &'a E) -> Self {
        Self(BehindPointer(error))
    }
}

impl<E: Error> ErrorSources<'_, E> {
    /// Returns `message`, followed by the error's sources.
    #[must_use]
    pub fn __lock_append_to(&self, message: String) -> String {
        with_sources(message, self.0.0.source())
    }
}

impl<E: Deref<Target: Error>> BehindPointer<'_, E> {
    pub fn __lock_append_to(&self, message: String) -> String {
        with_sources(message, self.0.source())
    }
}

impl NoSources {
    #[allow(clippy::unused_self, reason = "only methods are found through `Deref`")]
    pub fn __lock_append_to(&self, message: String) -> String {
        message
    }
}

impl<'a, E> Deref for ErrorSources<'a, E> {
    type Target = BehindPointer<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<E> Deref for BehindPointer<'_, E> {
    type Target = NoSources;

    fn deref(&self) -> &Self::Target {
        &NoSources
    }
}
