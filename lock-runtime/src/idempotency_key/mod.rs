//! The id that a client repeats with each retry of one request.

#[cfg(feature = "axum")]
mod extract;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

const MAX_BYTES: usize = 255;

/// What clients send if their key was never set. All of their requests would share one result.
const PLACEHOLDERS: [&str; 5] = [
    "null",
    "undefined",
    "none",
    "[object Object]",
    "00000000-0000-0000-0000-000000000000",
];

/// The id that a client repeats with each retry of one request.
///
/// It holds 1 to 255 bytes of opaque, case-sensitive text. Parsing removes one pair of surrounding double quotes. It
/// rejects a blank key, control characters, a second pair of quotes, and these placeholders in any letter case: `null`,
/// `undefined`, `none`, `[object Object]` and the hyphenated nil UUID.
///
/// With the `axum` feature, it is an extractor for the `Idempotency-Key` header, which responds with 400 if the header
/// is missing or invalid, or if there are two different ones. `Option<IdempotencyKey>` is `None` only if the header is
/// missing. Never put that `Option` into a template, because all requests without the header would share one result.
/// Two headers that a client or proxy has merged into `a, a` count as one key, which differs from `a`.
/// Without axum, parse the key from a string or deserialize it.
///
/// If a function with `once_per` or `remember` has parameters of this type, or references to it, the compiler checks that the
/// result's key template names one of them. The check is skipped for a key expression, and for a function with
/// statements before its `async` block. A field of a struct, a wrapper such as `Extension` or `Option` and a parameter
/// with an attribute are not checked either, and a type alias only with `once_per`. If the template names such an id,
/// take any other key that the function only passes on as a `String`.
///
/// The lock key and the `request` hash are the same as for a `String` with the same text.
///
/// **Use it only in new functions.** A deployed function must keep its id's type and parser, even for a `String`,
/// because parsers differ in how they treat quotes and letter case. A retry could otherwise get another key and pay
/// twice.
///
/// # Examples
///
/// ```
/// use lock_runtime::{IdempotencyKey, LockError, distributed_lock};
///
/// #[distributed_lock(idempotency_key = "order:{user}:{id}", remember = "24h", request = &id)]
/// async fn place_order(user: u64, id: IdempotencyKey) -> Result<u64, LockError> {
///     Ok(42)
/// }
///
/// let id: IdempotencyKey = r#""checkout-17""#.parse()?;
/// assert_eq!(id.as_str(), "checkout-17");
/// assert!("undefined".parse::<IdempotencyKey>().is_err());
/// # Ok::<(), lock_runtime::InvalidIdempotencyKey>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct IdempotencyKey(String);

/// Why a client's [`IdempotencyKey`] was rejected. The message does not contain the key, and is meant for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}; send a unique key of 1 to 255 bytes, such as a random UUID, and repeat it with each retry"
)]
#[non_exhaustive]
pub struct InvalidIdempotencyKey(&'static str);

impl IdempotencyKey {
    /// Returns the key, without the quotes that may have surrounded it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for IdempotencyKey {
    type Err = InvalidIdempotencyKey;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let reject = |reason| Err(InvalidIdempotencyKey(reason));
        let key = inside_quotes(text).unwrap_or(text);

        if key.len() > MAX_BYTES {
            return reject("the idempotency key is too long");
        }
        if key.trim().is_empty() {
            return reject("the idempotency key is missing or blank");
        }
        if key.contains(char::is_control) {
            return reject("the idempotency key contains a control character");
        }
        // Such a key would change if it were displayed and parsed again.
        if inside_quotes(key).is_some() {
            return reject("the idempotency key is quoted twice");
        }
        if PLACEHOLDERS.iter().any(|it| key.eq_ignore_ascii_case(it)) {
            return reject("the idempotency key is a placeholder for a missing value");
        }
        Ok(Self(key.to_owned()))
    }
}

fn inside_quotes(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.strip_suffix('"')
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Formats the key like a `String`, because a key template can contain `{id:?}`.
impl fmt::Debug for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Serialize for IdempotencyKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for IdempotencyKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}
