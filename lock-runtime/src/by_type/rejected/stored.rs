//! The rejected types of a function that stores its result.

use std::marker::PhantomData;

use super::{Accepted, Probe};
use crate::codec::{Codec, is_same_variant};
use crate::idempotency_key::IdempotencyKey;

/// The type that a function with `once_per` stores.
pub type ValueOf<T> = Probe<T, BoolOrOption>;

#[derive(Debug)]
#[non_exhaustive]
pub struct BoolOrOption;

impl<T> ValueOf<T> {
    pub fn new<W>(_: &Codec<W, T>) -> Self {
        Self(PhantomData)
    }
}

impl ValueOf<bool> {
    pub fn __lock_kind(&self) -> BoolOrOption {
        BoolOrOption
    }
}

impl<T> ValueOf<Option<T>> {
    pub fn __lock_kind(&self) -> BoolOrOption {
        BoolOrOption
    }
}

impl<T, D> ValueOf<Result<T, D>> {
    /// Makes the codec compare the variants inside the `Result`, which generic code cannot reach.
    pub fn __lock_with_variants<W>(&self, codec: Codec<W, Result<T, D>>) -> Codec<W, Result<T, D>> {
        codec.comparing(|one, other| match (one, other) {
            (Ok(one), Ok(other)) => is_same_variant(one, other),
            (Err(one), Err(other)) => is_same_variant(one, other),
            _ => false,
        })
    }
}

impl Accepted {
    pub fn __lock_with_variants<C>(&self, codec: C) -> C {
        codec
    }
}

#[diagnostic::on_unimplemented(
    message = "with `once_per`, `Ok` cannot contain a `bool` or an `Option`",
    label = "`Ok(false)` and `Ok(None)` look like refusals, but would commit the body's writes",
    note = "to roll the writes back, refuse with `Err`, or return `Result<Result<T, D>, E>` if the refusal is final",
    note = "to commit them, return an enum or a struct"
)]
pub trait Unambiguous {}

#[diagnostic::do_not_recommend]
impl Unambiguous for Accepted {}

/// Compiles only for the kind of a value that is neither a `bool` nor an `Option`.
pub fn check_value(_: impl Unambiguous) {}

/// The type of a parameter that the template leaves out. Users can have their own type named `IdempotencyKey`.
pub type Parameter<T> = Probe<T, UnusedIdempotencyKey>;

#[derive(Debug)]
#[non_exhaustive]
pub struct UnusedIdempotencyKey;

impl<T: ?Sized> Parameter<T> {
    pub const UNUSED: Self = Self(PhantomData);
}

impl Parameter<IdempotencyKey> {
    pub fn __lock_kind(&self) -> UnusedIdempotencyKey {
        UnusedIdempotencyKey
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
impl MayBeUnused for Accepted {}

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
impl MayBeUnusedByOncePer for Accepted {}

/// Like [`check_unused`], with the advice for `once_per`.
pub fn check_unused_by_once_per(_: impl MayBeUnusedByOncePer) {}
