//! The return types that `once_per` accepts, and their codecs.
//!
//! To find a `Result` in the type, each call first runs its deserializer without data. If an untagged enum or a custom
//! deserializer hides the `Result`, an `Err` in it rolls back with `TransactionRefused`. A custom deserializer that
//! unwraps its errors makes every call panic before its body runs.
//!
//! A function that cannot decline sets no savepoint. Its value is stored like `Ok(Ok(value))`, so it can gain a decline
//! later, with a `Result` that is not in a newtype. After a newtype is added or removed, retries get `Unreadable`,
//! unless the success type is a map or a `serde_json::Value`, in which case a stored decline replays as a success.
//!
//! In PostgreSQL, a decline after a failed statement returns `TransactionRefused`, so that a deadlock cannot become a
//! final result.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserializer, Serialize, forward_to_deserialize_any};

use crate::codec::{Codec, Form};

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
