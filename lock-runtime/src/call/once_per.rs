//! What the attribute's `once_per` derives from a function: the values in its key, its request, and its stored [result].
//!
//! All three are compared with stored values, so their encodings must never change.

pub(crate) mod result;

use std::sync::Arc;

use serde::Serialize;

use super::Remember;
use super::request_hash::Parameters;
use crate::manager::LockRequest;
use crate::options::RedisUse;

/// Collects the template's values and the parameters of one call.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct OncePer {
    parameters: Parameters,
    /// Why the first parameter that failed to serialize did so.
    request_error: Option<Arc<str>>,
    /// Why the first invalid value cannot be part of the key.
    key_error: Option<Arc<str>>,
    redis: RedisUse,
}

impl OncePer {
    /// Appends a parameter to the request.
    pub fn parameter<T: RequestPart + ?Sized>(&mut self, name: &str, value: &T) {
        if let Err(error) = value.append_to(&mut self.parameters) {
            let reason = format!(
                "the parameter `{name}` cannot be serialized: {error}; change its type, or list it in `ignore`"
            );
            self.request_error.get_or_insert(reason.into());
        }
    }

    /// Returns the text for a placeholder. It does not use `Display`, which can change without notice, for example when
    /// an id becomes a newtype.
    pub fn placeholder<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> String {
        string_or_integer(value).unwrap_or_else(|| {
            let reason = format!(
                "`{{{name}}}` in `once_per` must serialize as a string or an integer; name one of its fields, or unwrap it before the call"
            );
            self.key_error.get_or_insert(reason.into());
            format!("{{{name}}}")
        })
    }

    /// Implements `redis = unused`, which the builder API does not offer.
    #[must_use]
    pub fn without_redis(mut self) -> Self {
        self.redis = RedisUse::Unused;
        self
    }

    /// Implements the default of `redis` for a payment with a lock key.
    #[must_use]
    pub fn with_row_locks(mut self) -> Self {
        self.redis = RedisUse::WithRowLocks;
        self
    }
}

impl LockRequest<Remember> {
    /// Implements the attribute's `once_per`.
    #[doc(hidden)]
    pub fn for_once_per(mut self, once: OncePer) -> Self {
        if let Some(remember) = &mut self.options.remember {
            remember.request_hash = Some(
                once.request_error
                    .map_or_else(|| Ok(once.parameters.hash()), Err),
            );
            remember.key_error = once.key_error;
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
    note = "if the client does not send it, list it in the attribute, as in `ignore = [now, mailer]`"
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
