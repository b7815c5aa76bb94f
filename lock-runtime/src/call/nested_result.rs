//! Rejects a nested `Result` in a transaction without `once_per`, where it would look like a decline but commit. Method
//! lookup finds it behind an alias too, because it follows `Deref` only for other types.

use std::marker::PhantomData;
use std::ops::Deref;

/// Stands for a function's return type.
#[derive(Debug)]
#[non_exhaustive]
pub struct OutputOf<T>(PhantomData<T>);

#[derive(Debug)]
#[non_exhaustive]
pub struct NestedResult;

#[derive(Debug)]
#[non_exhaustive]
pub struct OtherOutput;

impl<T> OutputOf<T> {
    /// Stands for the type of this value.
    #[must_use]
    pub fn new(_: &T) -> Self {
        Self(PhantomData)
    }
}

impl<T, D, E> OutputOf<Result<Result<T, D>, E>> {
    /// Returns a type that [`check_commits`] rejects.
    #[must_use]
    pub fn __lock_kind(&self) -> NestedResult {
        NestedResult
    }
}

impl<T> Deref for OutputOf<T> {
    type Target = OtherOutput;

    fn deref(&self) -> &OtherOutput {
        &OtherOutput
    }
}

impl OtherOutput {
    #[allow(clippy::unused_self, reason = "only methods are found through `Deref`")]
    pub fn __lock_kind(&self) -> Self {
        Self
    }
}

#[diagnostic::on_unimplemented(
    message = "without `once_per`, `Ok(Err(…))` would commit the body's writes",
    label = "this `Result` contains another",
    note = "to roll the writes back, refuse with the outer `Err`, after which a retry runs the body again",
    note = "to commit them, wrap the inner `Result` in a struct with `#[serde(transparent)]`",
    note = "if this function is deployed with `remember`, keep its stored form: use that struct, and do not switch to `once_per`"
)]
pub trait AlwaysCommits {}

#[diagnostic::do_not_recommend]
impl AlwaysCommits for OtherOutput {}

/// Compiles only for the kind of an output that is no nested `Result`.
pub fn check_commits(_: impl AlwaysCommits) {}
