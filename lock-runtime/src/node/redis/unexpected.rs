//! The error for a response that Redis would not send.

use crate::node::NodeError;

/// The message for an unexpected response. It does not quote the response, which may echo secrets that we sent.
pub(super) const NOT_REDIS: &str = "the answer is not from a Redis server";

pub(super) fn not_redis() -> NodeError {
    NodeError::unusable(NOT_REDIS)
}
