//! Decodes the responses to a release or a renewal.

use redis::Value;

use crate::node::redis::unexpected::not_redis;
use crate::node::{Answer, NodeError, Token};
use crate::token::{FORCED, PAUSE};

/// What a script adds to a numeric response that would not show a missing lock by itself.
const MISSING: i64 = 8;

/// The response of `renew.lua` if it has renewed the caller's lock.
pub(in crate::node::redis) const RENEWED: i64 = 1;

/// The response of `renew.lua` if it has taken the lock again, because it was free.
pub(in crate::node::redis) const RESTORED: i64 = RENEWED + MISSING;

/// Whether the response to a renewal shows that the server had neither the caller's lock, nor its tombstone, nor a pause.
pub(in crate::node::redis) fn renewal_missed_lock(response: &Value, token: &Token) -> bool {
    match response {
        Value::Int(code) => *code >= MISSING,
        Value::BulkString(owner) if owner == PAUSE => false,
        Value::BulkString(owner) => !token.is(owner.strip_prefix(FORCED).unwrap_or(owner)),
        _ => false,
    }
}

/// What a server has done for a release.
pub(in crate::node::redis) struct ReleaseResponse {
    /// Whether the lock was released, and whether other processes wait for it.
    pub(crate) answer: Result<Answer, NodeError>,
    /// Whether the server was too full for a result's value, and has stored the result without it.
    pub(crate) dropped_value: bool,
    /// Whether the server had neither the caller's lock nor its tombstone.
    pub(crate) missed_lock: bool,
}

impl ReleaseResponse {
    /// Decodes the response of a release script. `stores` is whether the release carried a last-run record or a result.
    pub(crate) fn of_script(code: i64, stores: bool) -> Self {
        let is_flagged = code >= MISSING;
        let code = if is_flagged { code - MISSING } else { code };
        let (answer, dropped_value) = match code {
            0 => (Ok(Answer::NotOurs), false),
            1 => (Ok(Answer::Released { others_wait: false }), false),
            2 => (Ok(Answer::Released { others_wait: true }), false),
            3 if stores => (Ok(Answer::Released { others_wait: false }), true),
            4 if stores => (Ok(Answer::Released { others_wait: true }), true),
            _ => (Err(not_redis()), false),
        };
        Self {
            answer,
            dropped_value,
            // `release.lua` needs no flag, because a missing lock is its only reason to return 0.
            missed_lock: is_flagged || code == 0 && !stores,
        }
    }

    /// Decodes the responses to `DELEX` or `DELIFEQ`, and to the `DEL` of the list of waiters. Returns `None` if the
    /// lock was not deleted. The script must then follow, because only it deletes the tombstone of a forced release.
    pub(crate) fn of_native(lock: &Value, waiters: &Value) -> Option<Self> {
        let others_wait = *waiters == Value::Int(1);
        (*lock == Value::Int(1)).then_some(Self {
            answer: Ok(Answer::Released { others_wait }),
            dropped_value: false,
            missed_lock: false,
        })
    }

    /// Whether these responses prove that nothing is left to release. Only a native release has a `first` one.
    pub(crate) fn is_complete(first: Option<&Value>, last: &Value) -> bool {
        match first {
            Some(lock) => Self::of_native(lock, last).is_some(),
            None => matches!(last, Value::Int(_)),
        }
    }
}
