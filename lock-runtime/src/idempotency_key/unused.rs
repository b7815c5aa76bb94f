//! Rejects an [`IdempotencyKey`] parameter that the attribute's template leaves out.
//!
//! The macro sees only the name of a type, and users have their own types of that name. Method lookup tells them apart,
//! because it follows `Deref` only if the type is not ours.

use std::marker::PhantomData;
use std::ops::Deref;

use super::IdempotencyKey;

/// Stands for a parameter of type `T`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Parameter<T: ?Sized>(PhantomData<T>);

#[derive(Debug)]
#[non_exhaustive]
pub struct UnusedIdempotencyKey;

#[derive(Debug)]
#[non_exhaustive]
pub struct OtherType;

impl<T: ?Sized> Parameter<T> {
    /// The only value of this type.
    pub const UNUSED: Self = Self(PhantomData);
}

impl Parameter<IdempotencyKey> {
    /// Returns a type that [`check_unused`] rejects.
    #[must_use]
    pub fn __lock_kind(&self) -> UnusedIdempotencyKey {
        UnusedIdempotencyKey
    }
}

impl<T: ?Sized> Deref for Parameter<T> {
    type Target = OtherType;

    fn deref(&self) -> &OtherType {
        &OtherType
    }
}

impl OtherType {
    #[allow(clippy::unused_self, reason = "only methods are found through `Deref`")]
    pub fn __lock_kind(&self) -> Self {
        Self
    }
}

#[diagnostic::on_unimplemented(
    message = "the result is not stored under this `IdempotencyKey`, so different requests would share one result",
    label = "name this parameter in `idempotency_key`, as in `idempotency_key = \"debit:{{customer}}:{{id}}\"`",
    note = "if the function only passes the key on, take it as a `String`",
    note = "if this function is already deployed, keep the key of its stored results, and its id's type and parser: after a change, such as adding `idempotency_key` beside `key`, a retry can pay twice"
)]
pub trait MayBeUnused {}

#[diagnostic::do_not_recommend]
impl MayBeUnused for OtherType {}

/// Compiles only for the kind of a user's own type.
pub fn check_unused(_: impl MayBeUnused) {}

#[diagnostic::on_unimplemented(
    message = "the result is not stored under this `IdempotencyKey`, so different requests would share one result",
    label = "name this parameter in `once_per`, as in `once_per = \"debit:{{customer}}:{{id}}\"`",
    note = "if the function only passes the key on, take it as a `String`",
    note = "if this function is already deployed, keep its template: after a change, a retry can pay twice"
)]
pub trait MayBeUnusedByOncePer {}

#[diagnostic::do_not_recommend]
impl MayBeUnusedByOncePer for OtherType {}

/// Like [`check_unused`], with the advice for `once_per`.
pub fn check_unused_by_once_per(_: impl MayBeUnusedByOncePer) {}
