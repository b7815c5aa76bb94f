//! Rejects certain types at compile time, even behind an alias.
//!
//! Generated code calls `__lock_kind` on a [`Probe`], and passes the result to a check. A probe has that method only for
//! a rejected type. For any other, method lookup follows `Deref` to [`Accepted`], which alone passes the checks. The
//! trait of each check carries its message.
#![allow(clippy::unused_self, reason = "only methods are found through `Deref`")]

#[cfg(feature = "remember")]
pub(crate) mod stored;

use std::marker::PhantomData;
use std::ops::Deref;

/// Stands for the type `T`. `Fault` is what its method returns if `T` is rejected.
#[derive(Debug)]
#[non_exhaustive]
pub struct Probe<T: ?Sized, Fault>(PhantomData<(Fault, T)>);

#[derive(Debug)]
#[non_exhaustive]
pub struct Accepted;

impl<T: ?Sized, Fault> Deref for Probe<T, Fault> {
    type Target = Accepted;

    fn deref(&self) -> &Accepted {
        &Accepted
    }
}

impl Accepted {
    pub fn __lock_kind(&self) -> Self {
        Self
    }
}

/// The return type of a transaction without `once_per`. A nested `Result` would look like a decline, but commit.
pub type OutputOf<T> = Probe<T, NestedResult>;

#[derive(Debug)]
#[non_exhaustive]
pub struct NestedResult;

impl<T> OutputOf<T> {
    pub fn new(_: &T) -> Self {
        Self(PhantomData)
    }
}

impl<T, D, E> OutputOf<Result<Result<T, D>, E>> {
    pub fn __lock_kind(&self) -> NestedResult {
        NestedResult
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
impl AlwaysCommits for Accepted {}

/// Compiles only for the kind of an output that is no nested `Result`.
pub fn check_commits(_: impl AlwaysCommits) {}
