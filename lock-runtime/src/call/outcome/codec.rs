//! Turns the values and requests of `remember` into bytes. This runs the code of users, so only their tasks call it.

mod digest;

use std::any::type_name;
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use digest::digest;

/// Stores a `T` for a function that returns a `W`. They differ for `Json<T>`, which is not `Serialize`.
#[derive(Debug)]
pub struct Codec<W, T> {
    view: fn(&W) -> &T,
    wrap: fn(T) -> W,
}

impl<W, T: Serialize + DeserializeOwned> Codec<W, T> {
    /// `view` and `wrap` convert between the two types.
    pub fn new(view: fn(&W) -> &T, wrap: fn(T) -> W) -> Self {
        Self { view, wrap }
    }

    /// The value as JSON, or why a later caller cannot get it.
    pub(crate) fn write(&self, value: &W, limit: usize) -> Result<Written, String> {
        let write = || {
            let json = serde_json::to_vec((self.view)(value)).map_err(|_| "it cannot be written as JSON, for example because the keys of a map are no strings")?;
            if json.len() > limit {
                return Err(format!(
                    "it has {} bytes, and max_result_size is {limit}",
                    json.len()
                ));
            }
            let back = self
                .read(&json)
                .map_err(|error| format!("it cannot be read back: {error}"))?;
            let is_changed = differ((self.view)(value), (self.view)(&back));
            Ok(Written { json, is_changed })
        };
        // The function has succeeded, so it needs a record in every case.
        catch_unwind(AssertUnwindSafe(write))
            .unwrap_or_else(|_| Err("its serialization panicked".to_owned()))
    }

    /// The error does not have the message of serde, because that can quote the value.
    pub(crate) fn read(&self, json: &[u8]) -> Result<W, String> {
        serde_json::from_slice(json)
            .map(self.wrap)
            .map_err(|error| {
                format!(
                    "the JSON does not fit `{}` at column {}",
                    type_name::<T>(),
                    error.column()
                )
            })
    }
}

/// A value that can be stored.
pub(crate) struct Written {
    pub(crate) json: Vec<u8>,
    /// A later caller gets another value.
    pub(crate) is_changed: bool,
}

/// Compares values that may lack `PartialEq`.
fn differ<T: Serialize>(one: &T, other: &T) -> bool {
    // The variants of an untagged enum can look the same to serde. Those of a `Cow` mean the same.
    let is_cow = type_name::<T>().starts_with("alloc::borrow::Cow<");
    !is_cow && discriminant(one) != discriminant(other) || digest(one) != digest(other)
}

/// The return type of a function with `remember`.
#[diagnostic::on_unimplemented(
    message = "`remember` cannot store the value of a function that returns `{Self}`",
    label = "a later call gets this value from Redis",
    note = "return `Result<T, E>` or `Result<Json<T>, E>`, where `T` has `#[derive(Serialize, Deserialize)]` and borrows nothing",
    note = "for another response, put the attribute on a function that returns `T`, and build the response in its caller"
)]
pub trait Storable {
    /// The `Ok` value.
    type Value: Serialize + DeserializeOwned;

    /// Stores the value as it is.
    #[must_use]
    fn codec() -> Codec<Self::Value, Self::Value> {
        Codec::new(|value| value, |value| value)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned, E> Storable for Result<T, E> {
    type Value = T;
}

/// The SHA-256 of a request as CBOR, with the entries of each map in the order of their encoded keys.
pub(crate) fn fingerprint(request: &(impl Serialize + ?Sized)) -> Result<Box<[u8]>, Arc<str>> {
    let mut request = Value::serialized(request).map_err(|error| error.to_string())?;
    sort_maps(&mut request);
    Ok(format!("{:x}", Sha256::digest(encoded(&request)?))
        .into_bytes()
        .into())
}

fn sort_maps(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort_maps),
        Value::Tag(_, inner) => sort_maps(inner),
        Value::Map(entries) => {
            for (key, value) in &mut *entries {
                sort_maps(key);
                sort_maps(value);
            }
            entries.sort_by_cached_key(|(key, _)| encoded(key));
        }
        _ => {}
    }
}

fn encoded(value: &Value) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}
