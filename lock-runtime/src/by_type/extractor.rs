//! Tells an axum extractor from any other type.
//!
//! The macro sees only the names of types, so method lookup decides: it follows `Deref` through numbered rules, and
//! stops at the first one whose bounds the type meets.
#![allow(clippy::unused_self, reason = "only methods are found through `Deref`")]

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::{Duration, SystemTime};

use axum_core::extract::{FromRequest, FromRequestParts};
use http::request::Parts;
use http::{Extensions, HeaderMap, Method, Uri, Version};

use crate::call::handler::{Function, Handler};

/// Stands for a parameter of type `T`.
pub type Extractor<T> = Rule<T, 1>;

#[derive(Debug)]
#[non_exhaustive]
pub struct Rule<T, const N: u8>(PhantomData<fn() -> T>);

impl<T, const N: u8> Rule<T, N> {
    /// The only value of this type.
    pub const MAYBE: Self = Self(PhantomData);
}

/// Defines the kind of function that a parameter indicates if its type meets the bounds.
macro_rules! rule {
    ($number:literal: $kind:ident $(<$is_certain:literal>)? if $($bounds:tt)+) => {
        impl<T: $($bounds)+> Rule<T, $number> {
            /// Returns the kind of function that has this parameter.
            #[must_use]
            pub fn __lock_kind(&self) -> $kind $(<$is_certain>)? {
                $kind
            }
        }

        impl<T> Deref for Rule<T, $number> {
            type Target = Rule<T, { $number + 1 }>;

            fn deref(&self) -> &Self::Target {
                const { &Rule::MAYBE }
            }
        }
    };
}

rule!(1: Function<true> if NeverExtracted);
// An extractor such as `Path<T>` or `State<T>` dereferences to `T`, which is also a valid state for it.
rule!(2: Handler if Deref<Target: Sized> + FromRequestParts<T::Target>);
rule!(3: Handler if Deref<Target: Sized> + FromRequest<T::Target>);
// axum can also extract `String`, `Bytes` and `HeaderMap`, but any function can take those.
rule!(4: Function<false> if AsRef<[u8]>);
rule!(5: Function<false> if Ordinary);
rule!(6: Handler if FromRequestParts<()>);
rule!(7: Handler if FromRequest<()>);

// Any other type can be an extractor for one particular state, which no rule can name.
impl<T> Rule<T, 8> {
    pub fn __lock_kind(&self) -> Function<false> {
        Function
    }
}

/// A type that no router accepts as a parameter.
pub trait NeverExtracted {}

macro_rules! never_extracted {
    ($($type:ty),+) => { $(impl NeverExtracted for $type {})+ };
}

never_extracted!(
    i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize
);
never_extracted!(f32, f64, bool, char, Duration, SystemTime);
impl NeverExtracted for Vec<String> {}
impl<T: NeverExtracted> NeverExtracted for Vec<T> {}
impl<T: NeverExtracted> NeverExtracted for Option<T> {}

pub trait Ordinary {}

impl Ordinary for () {}
impl Ordinary for Extensions {}
impl Ordinary for HeaderMap {}
impl Ordinary for Method {}
impl Ordinary for Parts {}
impl Ordinary for Uri {}
impl Ordinary for Version {}
#[cfg(feature = "remember")]
impl Ordinary for crate::idempotency_key::IdempotencyKey {}
impl<T: Ordinary> Ordinary for Option<T> {}
impl<T: Ordinary, E> Ordinary for Result<T, E> {}
