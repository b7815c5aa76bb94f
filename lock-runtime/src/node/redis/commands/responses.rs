//! Decodes the responses to a release or a renewal.

use redis::Value;

use crate::node::Token;
use crate::token::FORCED;

/// What a script adds to a numeric response that would not show a missing lock by itself.
const MISSING: i64 = 8;

/// The response of `renew.lua` if it has renewed the caller's lock.
pub(in crate::node::redis) const RENEWED: i64 = 1;

/// The response of `renew.lua` if it has taken the lock again, because it was free.
pub(in crate::node::redis) const RESTORED: i64 = RENEWED + MISSING;

/// Whether the response to a renewal shows that the server had neither the caller's lock nor its tombstone.
pub(in crate::node::redis) fn renewal_missed_lock(response: &Value, token: &Token) -> bool {
    match response {
        Value::Int(code) => *code >= MISSING,
        Value::BulkString(owner) => !token.is(owner.strip_prefix(FORCED).unwrap_or(owner)),
        _ => false,
    }
}

/// What a server has done for a release.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::redis) struct ReleaseResponse {
    pub(in crate::node::redis) outcome: ReleaseOutcome,
    /// Whether the server had neither the caller's lock nor its tombstone.
    pub(in crate::node::redis) missed_lock: bool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::node::redis) enum ReleaseOutcome {
    /// The lock is not the caller's, or the value that the release carried was rejected.
    NotOurs,
    Released {
        /// Whether the release has also deleted a list of waiters.
        others_wait: bool,
        /// Whether the server was too full for a result's value, and has stored the result without it.
        dropped_value: bool,
    },
    /// No script returns this code for such a request.
    Invalid,
}

impl ReleaseResponse {
    /// Decodes the response of a release script. `stores` is whether the release carried a last-run record or a result.
    pub(in crate::node::redis) fn of_script(code: i64, stores: bool) -> Self {
        let is_flagged = code >= MISSING;
        let code = if is_flagged { code - MISSING } else { code };
        let released = |others_wait, dropped_value| ReleaseOutcome::Released {
            others_wait,
            dropped_value,
        };
        Self {
            outcome: match code {
                0 => ReleaseOutcome::NotOurs,
                1 => released(false, false),
                2 => released(true, false),
                3 if stores => released(false, true),
                4 if stores => released(true, true),
                _ => ReleaseOutcome::Invalid,
            },
            // `release.lua` needs no flag, because a missing lock is its only reason to return 0.
            missed_lock: is_flagged || code == 0 && !stores,
        }
    }

    /// Decodes the responses to `DELEX` or `DELIFEQ`, and to the `DEL` of the list of waiters. Returns `None` if the
    /// lock was not deleted. The script must then follow, because only it deletes the tombstone of a forced release.
    pub(in crate::node::redis) fn of_native(lock: &Value, waiters: &Value) -> Option<Self> {
        let outcome = ReleaseOutcome::Released {
            others_wait: *waiters == Value::Int(1),
            dropped_value: false,
        };
        (*lock == Value::Int(1)).then_some(Self {
            outcome,
            missed_lock: false,
        })
    }

    /// Whether these responses prove that nothing is left to release. Only a native release has a `first` one.
    pub(in crate::node::redis) fn is_complete(first: Option<&Value>, last: &Value) -> bool {
        match first {
            Some(lock) => Self::of_native(lock, last).is_some(),
            None => matches!(last, Value::Int(_)),
        }
    }
}
