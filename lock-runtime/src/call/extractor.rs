//! Tells an axum extractor from any other type.
//!
//! The macro sees only the names of types, so method lookup decides: it follows `Deref` through numbered rules, and
//! stops at the first one whose bounds the type meets.
#![allow(clippy::unused_self, reason = "only methods are found through `Deref`")]

use std::marker::PhantomData;
use std::ops::Deref;

use axum_core::extract::{FromRequest, FromRequestParts};
use http::request::Parts;
use http::{Extensions, HeaderMap, Method, Uri, Version};

use super::handler::{Function, Handler};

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
    ($number:literal: $kind:ident if $($bounds:tt)+) => {
        impl<T: $($bounds)+> Rule<T, $number> {
            /// Returns the kind of function that has this parameter.
            #[must_use]
            pub fn __lock_kind(&self) -> $kind {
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

// An extractor such as `Path<T>` or `State<T>` dereferences to `T`, which is also a valid state for it.
rule!(1: Handler if Deref<Target: Sized> + FromRequestParts<T::Target>);
rule!(2: Handler if Deref<Target: Sized> + FromRequest<T::Target>);
// axum can also extract `String`, `Bytes` and `HeaderMap`, but any function can take those.
rule!(3: Function if AsRef<[u8]>);
rule!(4: Function if Ordinary);
rule!(5: Handler if FromRequestParts<()>);
rule!(6: Handler if FromRequest<()>);

impl<T> Rule<T, 7> {
    pub fn __lock_kind(&self) -> Function {
        Function
    }
}

pub trait Ordinary {}

impl Ordinary for () {}
impl Ordinary for Extensions {}
impl Ordinary for HeaderMap {}
impl Ordinary for Method {}
impl Ordinary for Parts {}
impl Ordinary for Uri {}
impl Ordinary for Version {}
#[cfg(feature = "remember")]
impl Ordinary for crate::IdempotencyKey {}
impl<T: Ordinary> Ordinary for Option<T> {}
impl<T: Ordinary, E> Ordinary for Result<T, E> {}
