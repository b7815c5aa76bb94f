//! Serializes results for `remember`. This runs user code, so it must only be called from the user's tasks.

mod leaves;
mod misfit;
mod renamed;
mod round_trip;
mod scalar;

use std::any::type_name;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::call::outcome::{Encode, Json, Replay};
use crate::context::replay_log::Reserialized;
use crate::error::{LockError, Redacted};
use crate::key::LockKey;
use crate::lease::LeaseInner;
use crate::node::{Content, Kind};
use crate::options::Plan;
use crate::telemetry::{CALL_LINES, log, log_or_print};
use crate::util::fmt::{Escaped, shortened};
use leaves::{difference, field_names, is_err};
use misfit::Misfit;
use renamed::Reading;

pub(crate) use round_trip::is_same_variant;

const HIDDEN_DECLINE: &str = "it is an `Err` inside a type that hides its `Result`, so this refusal would commit. To decline, \
    return the `Result` itself. To commit, and in a deployed function, replace it with your own enum with the variants `Ok` and `Err`, \
    which has the same JSON";

const NOT_READABLE: &str = "common causes are NaN or infinity, more than 127 levels of nesting, and a tagged enum or a flattened \
    struct with `u128`, integer map keys or serde_json's feature `arbitrary_precision`";

/// Converts a function's `Ok` value `W` to and from JSON, by way of the serializable type `T`. The two types differ for
/// a web framework's `Json<T>` wrapper, which does not implement `Serialize`.
#[derive(Debug)]
pub struct Codec<W, T> {
    view: fn(&W) -> &T,
    wrap: fn(T) -> W,
    type_name: &'static str,
    form: Form,
    is_same_variant: fn(&T, &T) -> bool,
    // With these function pointers, only `new` needs the serde bounds, so the compiler reports a missing implementation
    // only once.
    encode: fn(&Self, &W, &LeaseInner) -> Json,
    decode: fn(&Self, &[u8]) -> Result<W, Misfit>,
    reserialize: fn(&Self, &W) -> Reserialized,
}

/// How a value is stored. With `once_per`, it is always stored as a `Result`, so that a function can gain a decline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The value itself, for `remember`.
    Plain,
    /// `Ok(value)`.
    AlwaysOk,
    /// The value itself, which is a `Result` whose `Err` declines the request.
    OkOrDecline,
    /// `Ok(value)`, where the value is a newtype around a `Result` whose `Err` declines the request. The outer `Ok` is
    /// part of the stored format: such a value has the same JSON as with [`AlwaysOk`](Self::AlwaysOk).
    WrappedDecline,
}

impl<W, T> Codec<W, T> {
    pub(crate) fn in_form(self, form: Form) -> Self {
        Self { form, ..self }
    }

    pub(crate) fn comparing(self, is_same_variant: fn(&T, &T) -> bool) -> Self {
        Self {
            is_same_variant,
            ..self
        }
    }
}

impl<W, T: Serialize + DeserializeOwned> Codec<W, T> {
    /// Creates a codec. `view` borrows the serializable part of a value, and `wrap` rebuilds the value from that part.
    pub fn new(view: fn(&W) -> &T, wrap: fn(T) -> W) -> Self {
        Self {
            view,
            wrap,
            type_name: type_name::<T>(),
            form: Form::Plain,
            is_same_variant,
            encode: Self::encode,
            decode: Self::replay,
            reserialize: |codec, value| Reserialized {
                json: codec
                    .to_json((codec.view)(value))
                    .map_or_default(String::from_utf8_lossy_owned),
                fields: field_names((codec.view)(value)),
            },
        }
    }

    fn to_json(&self, value: &T) -> serde_json::Result<Vec<u8>> {
        match self.form {
            Form::AlwaysOk | Form::WrappedDecline => serde_json::to_vec(&Ok::<_, ()>(value)),
            Form::Plain | Form::OkOrDecline => serde_json::to_vec(value),
        }
    }

    fn encode(&self, value: &W, lease: &LeaseInner) -> Json {
        let (name, value) = (lease.name(), (self.view)(value));
        let limit = lease.held.quorum.reserved_memory.max_result_size;
        let write = || {
            let json = self.to_json(value).map_err(|_| "it cannot be written as JSON, for example because a map's keys are not strings")?;
            if self.form == Form::AlwaysOk && json.starts_with(br#"{"Ok":{"Err":"#) && is_err(value)
            {
                return Err(HIDDEN_DECLINE.to_owned());
            }
            if json.len() > limit {
                return Err(format!(
                    "it has {} bytes, and max_result_size is {limit}",
                    json.len()
                ));
            }
            let decoded = self.decode(&json).map_err(|misfit| {
                let problem = misfit.problem(self.type_name);
                format!("it cannot be read back: {problem}; {NOT_READABLE}")
            })?;
            let decoded = (self.view)(&decoded);
            if let Some(reason) = round_trip::change(value, decoded, self.is_same_variant) {
                if lease.plan.has_transaction() {
                    return Err(reason);
                }
                // The work is done, so a retry must not repeat it.
                if let Some(left_out) = CALL_LINES.may_log(name, "changed") {
                    log_or_print!(
                        error,
                        name,
                        reason,
                        left_out,
                        "a result changes when it is read from JSON"
                    );
                }
            }
            Ok(json)
        };
        // The function has succeeded, and that must be recorded even if serialization panics.
        catch_unwind(AssertUnwindSafe(write))
            .unwrap_or_else(|_| Err("its serialization panicked".to_owned()))
    }

    /// Deserializes the value of an earlier call, and fails if that loses a field that has been renamed since.
    fn replay(&self, json: &[u8]) -> Result<W, Misfit> {
        let value = self.decode(json)?;
        let again = self.to_json((self.view)(&value)).unwrap_or_default();
        // A deserializer can panic on JSON that its type has never written.
        let read = |json: &[u8]| match catch_unwind(AssertUnwindSafe(|| self.decode(json))) {
            Ok(Ok(other)) => match difference((self.view)(&value), (self.view)(&other)) {
                Some(_) => Reading::OtherValue,
                None => Reading::SameValue,
            },
            _ => Reading::Error,
        };
        if again != json && renamed::loses_value(json, &again, &read) {
            return Err(Misfit::Renamed);
        }
        Ok(value)
    }

    fn decode(&self, json: &[u8]) -> Result<W, Misfit> {
        let value = match self.form {
            Form::AlwaysOk | Form::WrappedDecline => {
                serde_json::from_slice::<Result<T, IgnoredAny>>(json)
            }
            Form::Plain | Form::OkOrDecline => serde_json::from_slice(json).map(Ok),
        };
        match value {
            Ok(Ok(value)) => Ok((self.wrap)(value)),
            Ok(Err(_)) => Err(Misfit::Decline),
            Err(error) => Err(Misfit::of(&error)),
        }
    }
}

impl<W, T> Replay for Codec<W, T> {
    type Value = W;

    fn decline_prefix(&self) -> Option<&'static str> {
        match self.form {
            Form::Plain | Form::AlwaysOk => None,
            Form::OkOrDecline => Some(r#"{"Err":"#),
            Form::WrappedDecline => Some(r#"{"Ok":{"Err":"#),
        }
    }

    /// Decodes a stored result. Fails with `Unreadable` if it has no usable value, or with `Conflict` if it belongs to
    /// a different request. Request hashes are only compared if both calls have one, so a rolling deployment can add
    /// `request`.
    fn read(
        &self,
        name: &'static str,
        key: LockKey,
        request_hash: Option<&[u8]>,
        content: &Content,
    ) -> Result<W, LockError> {
        let hashes = request_hash.zip(content.request_hash.as_deref());
        if hashes.is_some_and(|(own, stored)| own != stored) {
            return Err(LockError::Conflict { key });
        }
        let value = match content.kind {
            Kind::Value => (self.decode)(self, &content.payload).map_err(|misfit| {
                format!("{}; {}", misfit.problem(self.type_name), misfit.remedy())
            }),
            Kind::NoValue | Kind::Cleared => Err(format!(
                "its value was not stored: {}",
                Escaped(&shortened(&String::from_utf8_lossy(&content.payload)))
            )),
        };
        value.map_err(|reason| {
            let error = LockError::Unreadable {
                key,
                reason: format!("the function has succeeded before, but {reason}").into(),
            };
            if let Some(left_out) = CALL_LINES.may_log(name, "unreadable") {
                log!(error, name, error = %Redacted(&error), left_out, "lock refused");
            }
            error
        })
    }

    fn reserialize(&self, value: &W) -> Reserialized {
        (self.reserialize)(self, value)
    }
}

impl<W, T, E> Encode<Result<W, E>> for Codec<W, T> {
    fn write(&self, output: &Result<W, E>, lease: &LeaseInner) -> Option<Json> {
        Some((self.encode)(self, output.as_ref().ok()?, lease))
    }

    fn output(&self, plan: &Plan, content: &Content) -> Option<Result<W, E>> {
        let (name, key) = (plan.lock.name, plan.lock.key.clone());
        let value = self.read(name, key, plan.request_hash(), content);
        value.ok().map(Ok)
    }
}

/// The return type of a function with `remember`.
#[diagnostic::on_unimplemented(
    message = "`remember` cannot store the value of a function that returns `{Self}`",
    label = "a later call gets the stored copy of this value",
    note = "return `Result<T, E>` or `Result<Json<T>, E>`, where `T` has `#[derive(Serialize, Deserialize)]` and borrows nothing",
    note = "if an alias hides `Json`, write the type without that alias",
    note = "for another response, put the attribute on a function that returns `T`, and build the response in its caller"
)]
pub trait Storable {
    /// The `Ok` value.
    type Value: Serialize + DeserializeOwned;

    /// Returns a codec that stores the `Ok` value directly, with no wrapper type.
    #[must_use]
    fn codec() -> Codec<Self::Value, Self::Value> {
        Codec::new(|value| value, |value| value)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned, E> Storable for Result<T, E> {
    type Value = T;
}
