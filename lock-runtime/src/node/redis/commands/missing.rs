//! Reads from the response to a renewal or release whether the server lacked the caller's lock.

use redis::Value;

use crate::node::{Action, NodeCommand};
use crate::token::FORCED;

/// What a script adds to a numeric response that would not show a missing lock by itself.
const MISSING: i64 = 8;

/// Returns whether the server had neither the caller's lock nor its tombstone, and removes that flag from the response.
pub(in crate::node::redis) fn take_missing_flag(
    request: &NodeCommand,
    response: &mut Value,
) -> bool {
    match (&request.action, response) {
        (Action::Renew { .. } | Action::Release { .. }, Value::Int(code @ MISSING..)) => {
            *code -= MISSING;
            true
        }
        (Action::Renew { .. }, Value::BulkString(owner)) => {
            let owner = owner.strip_prefix(FORCED).unwrap_or(owner);
            !request.owner.token.is(owner)
        }
        (Action::Release { record: None, .. }, Value::Int(0)) => true,
        _ => false,
    }
}
