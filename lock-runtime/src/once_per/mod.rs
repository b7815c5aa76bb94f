//! What the attribute's `once_per` derives from a function: the values in its key, its request, and its stored [result].
//!
//! All three are compared with stored values, so their encodings must never change.
//!
//! A value in the key must serialize as a string or an integer, and appears without quotes or escapes, so a newtype
//! does not change the key. A lock `key` uses `Display` instead, to match other functions. Other types are risky even
//! so: `time::Month` is `1` or `"January"`, depending on a feature that any crate can enable.
//!
//! The request includes the variables of a parameter's pattern. In it, `None` equals `Some(None)`. Only the standard
//! `HashSet` with its default hasher is recognized as unordered.
//!
//! A borrow counts if the signature shows it, as in `&self`, `Option<&str>` or `Order<'_>`, but not inside a type
//! parameter or `Self`. A `'static` reference is no borrow.

pub(crate) mod result;

use std::any::type_name;
use std::sync::Arc;

use serde::Serialize;

use crate::builder::remember::Remember;
use crate::idempotency_key::IdempotencyKey;
use crate::manager::LockRequest;
use crate::options::RedisUse;
use crate::request_hash::Parameters;

const REQUIRE_KEY: &str = "require a key from the client, because a random one in its place gives up the protection against retries";

/// Collects the template's values and the parameters of one call.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct OncePer {
    parameters: Parameters,
    /// Why the first parameter that failed to serialize did so.
    request_error: Option<Arc<str>>,
    /// Why the first invalid value cannot be part of the key.
    key_error: Option<Arc<str>>,
    /// The name of the latest placeholder, if its value is empty.
    empty_placeholder: Option<&'static str>,
    /// Whether a placeholder is an `IdempotencyKey`, which identifies the request whatever the others are.
    has_client_key: bool,
    redis: RedisUse,
}

impl OncePer {
    /// Appends a parameter to the request.
    pub fn parameter<T: RequestPart + ?Sized>(&mut self, name: &str, value: &T) {
        if let Err(error) = value.append_to(&mut self.parameters) {
            let reason = format!(
                "the parameter `{name}` cannot be serialized: {error}; change its type, or list it in `ignore`. If it identifies the caller, its id belongs in the template"
            );
            self.request_error.get_or_insert(reason.into());
        }
    }

    /// Returns the text for a placeholder. It does not use `Display`, which can change without notice, for example when
    /// an id becomes a newtype.
    pub fn placeholder<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> String {
        let text = string_or_integer(value).unwrap_or_else(|| {
            let reason = format!(
                "`{{{name}}}` in `once_per` must serialize as a string or an integer; for a struct, name one of its fields; for `None`, {REQUIRE_KEY}"
            );
            self.key_error.get_or_insert(reason.into());
            format!("{{{name}}}")
        });
        self.empty_placeholder = text.is_empty().then_some(name);
        // The key can be behind a reference, or inside an `Arc` or `Some`.
        self.has_client_key |= type_name::<T>().contains(type_name::<IdempotencyKey>());
        text
    }

    /// Implements `redis = unused`, which the builder API does not offer.
    #[must_use]
    pub fn without_redis(mut self) -> Self {
        self.redis = RedisUse::Unused;
        self
    }

    fn key_error(&self) -> Option<Arc<str>> {
        let empty = self.empty_placeholder.filter(|_| !self.has_client_key);
        let reason = empty.map(|name| {
            format!("`{{{name}}}` in `once_per` is empty, so different requests would share one result; {REQUIRE_KEY}. If it is not the request's id, see `InvalidKey` in docs/reference/errors.md")
        });
        self.key_error.clone().or(reason.map(Arc::from))
    }
}

impl LockRequest<Remember> {
    /// Implements the attribute's `once_per`.
    #[doc(hidden)]
    pub fn for_once_per(mut self, once: OncePer) -> Self {
        if let Some(remember) = &mut self.options.remember {
            remember.key_error = once.key_error();
            remember.request_hash = Some(
                once.request_error
                    .map_or_else(|| Ok(once.parameters.hash()), Err),
            );
            remember.is_once_per = true;
        }
        self.options.redis = self.options.redis.max(once.redis);
        self
    }
}

fn string_or_integer(value: &(impl Serialize + ?Sized)) -> Option<String> {
    let json = serde_json::to_string(value).ok()?;
    let digits = json.strip_prefix('-').unwrap_or(&json);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        Some(json)
    } else {
        serde_json::from_str(&json).ok()
    }
}

/// A parameter that a retry must repeat.
#[diagnostic::on_unimplemented(
    message = "`{Self}` must implement `Serialize`, so that a retry can be compared with the first request",
    label = "with `once_per`, this parameter is part of the request",
    note = "if the client does not send it, list it in the attribute, as in `ignore = [now, mailer]`",
    note = "if it identifies the caller, its id belongs in the template, as in `once_per = \"pay:{{customer.id}}:{{request_id}}\"`, or two customers can share a result",
    note = "if this function is already deployed, see docs/operations/rollouts.md before you change its template, or a retry can pay twice"
)]
pub trait RequestPart {
    /// Appends the parameter to the request.
    ///
    /// # Errors
    ///
    /// Returns the serializer's message.
    fn append_to(&self, request: &mut Parameters) -> Result<(), String>;
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + ?Sized> RequestPart for T {
    fn append_to(&self, request: &mut Parameters) -> Result<(), String> {
        request.push(self)
    }
}
