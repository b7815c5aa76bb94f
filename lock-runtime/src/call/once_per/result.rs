//! The return types that `once_per` accepts, and their codecs.

use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserializer, Serialize, forward_to_deserialize_any};

use crate::call::outcome::codec::{Codec, Form, is_same_variant};

/// The return type of a function with `once_per`.
#[diagnostic::on_unimplemented(
    message = "a function with `once_per` cannot return `{Self}`",
    label = "a retry gets the stored copy of this value",
    note = "return `Result<T, E>` or `Result<Json<T>, E>`, where `T` has `#[derive(Serialize, Deserialize)]` and borrows nothing",
    note = "in `Result<Result<T, D>, E>`, the reason `D` for a decline needs both traits too",
    note = "if an alias hides `Json`, write the type without that alias"
)]
pub trait Decides {
    /// The `Ok` value.
    type Value;
    /// The form in which that value is stored.
    type Stored;

    /// Returns the codec for the stored result.
    fn codec() -> Codec<Self::Value, Self::Stored>;
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned, E> Decides for Result<T, E> {
    type Value = T;
    type Stored = T;

    fn codec() -> Codec<T, T> {
        Codec::new(|value| value, |value| value).in_form(form_of::<T>())
    }
}

/// The return type of a function with `once_per`, if its first type argument is written as `J`, which is `Json<T>`.
pub trait DecidesJson<J, T> {
    /// The `Ok` value.
    type Value;
    /// The form in which that value is stored.
    type Stored;

    /// Returns the codec for the stored result, given the one for `J`.
    fn codec(json: Codec<J, T>) -> Codec<Self::Value, Self::Stored>;
}

impl<J, T: DeserializeOwned, E> DecidesJson<J, T> for Result<J, E> {
    type Value = J;
    type Stored = T;

    fn codec(json: Codec<J, T>) -> Codec<J, T> {
        json.in_form(form_of::<T>())
    }
}

/// An alias can put `J` inside a nested `Result`. That works for a serializable `Json`, such as the one of sqlx.
impl<J, T, D, E> DecidesJson<J, T> for Result<Result<J, D>, E>
where
    Self: Decides,
{
    type Value = <Self as Decides>::Value;
    type Stored = <Self as Decides>::Stored;

    fn codec(_: Codec<J, T>) -> Codec<Self::Value, Self::Stored> {
        <Self as Decides>::codec()
    }
}

/// Asks serde whether `T` is a `Result`, or a newtype around one. Two implementations of [`Decides`] would overlap, and a
/// choice in the macro would miss an alias or a generic `T`, and so commit a decline.
fn form_of<T: DeserializeOwned>() -> Form {
    let mut form = Form::AlwaysOk;
    drop(T::deserialize(Probe {
        form: &mut form,
        form_of_result: Form::OkOrDecline,
    }));
    form
}

/// A deserializer that records whether a type asks for a `Result`, and then fails.
struct Probe<'a> {
    form: &'a mut Form,
    /// The form to record if the type asks for a `Result` at this level.
    form_of_result: Form,
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        // Users see this only in the panic of a deserializer that unwraps it. Catching that panic could hide a `Result`,
        // and so commit a decline.
        Err(Error::custom(
            "`once_per` is inspecting the result's type, so there is no data to read; \
             a custom deserializer must return this error instead of unwrapping it",
        ))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == "Result" && variants == ["Ok", "Err"] {
            *self.form = self.form_of_result;
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(Self {
            form_of_result: Form::WrappedDecline,
            ..self
        })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// Finds a stored `bool` or `Option` at compile time. Method lookup follows `Deref` only for other types.
#[derive(Debug)]
#[non_exhaustive]
pub struct ValueOf<T>(PhantomData<T>);

#[derive(Debug)]
#[non_exhaustive]
pub struct BoolOrOption;

#[derive(Debug)]
#[non_exhaustive]
pub struct OtherValue;

impl<T> ValueOf<T> {
    /// Stands for the type that a codec stores.
    #[must_use]
    pub fn new<W>(_: &Codec<W, T>) -> Self {
        Self(PhantomData)
    }
}

impl ValueOf<bool> {
    /// Returns a type that [`check_value`] rejects.
    #[must_use]
    pub fn __lock_kind(&self) -> BoolOrOption {
        BoolOrOption
    }
}

impl<T> ValueOf<Option<T>> {
    /// Returns a type that [`check_value`] rejects.
    #[must_use]
    pub fn __lock_kind(&self) -> BoolOrOption {
        BoolOrOption
    }
}

impl<T, D> ValueOf<Result<T, D>> {
    /// Makes the codec compare the variants inside the `Result`, which generic code cannot reach.
    #[must_use]
    pub fn __lock_with_variants<W>(&self, codec: Codec<W, Result<T, D>>) -> Codec<W, Result<T, D>> {
        codec.comparing(|one, other| match (one, other) {
            (Ok(one), Ok(other)) => is_same_variant(one, other),
            (Err(one), Err(other)) => is_same_variant(one, other),
            _ => false,
        })
    }
}

impl<T> Deref for ValueOf<T> {
    type Target = OtherValue;

    fn deref(&self) -> &OtherValue {
        &OtherValue
    }
}

#[allow(clippy::unused_self, reason = "only methods are found through `Deref`")]
impl OtherValue {
    pub fn __lock_kind(&self) -> Self {
        Self
    }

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
impl Unambiguous for OtherValue {}

/// Compiles only for the kind of a value that is neither a `bool` nor an `Option`.
pub fn check_value(_: impl Unambiguous) {}
