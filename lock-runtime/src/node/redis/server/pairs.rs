//! Decides when it is faster to send a request as [two commands](Pair), and reads what only a pair reports.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use redis::Value;

use super::Server;
use crate::node::redis::commands::Pair;
use crate::node::redis::connection::{QueuedRequest, text};
use crate::node::redis::keys;
use crate::node::{Action, NodeCommand, ServerErrorKind};

impl Server {
    pub(super) fn pair_for(&self, queued: &QueuedRequest) -> Option<Pair> {
        let NodeCommand { action, owner, .. } = &*queued.request;
        match action {
            // `ASKING` applies to only one command, so it cannot precede a pair.
            Action::Acquire { .. } if !queued.is_asking => {
                owner.remaining.get().map(|_| Pair::Remaining)
            }
            // If a native release (`DELEX` or `DELIFEQ`) has to fall back to the script, the next acquire can overtake
            // it. A release that is likely to need the script therefore uses it from the start. In a Cluster that is
            // every release, because its slot may be migrating.
            Action::Release {
                keep: None,
                was_held: true,
                is_retry: false,
                record: None,
            } => self.native_release.filter(|_| {
                self.config.cluster_refresh.is_none()
                    && self.may_declare_waiters.load(Relaxed)
                    && !self.refuses_native_release.load(Relaxed)
                    && !owner.was_replaced.load(Relaxed)
                    && keys::waiters_parts(&owner.key).is_some()
            }),
            _ => None,
        }
    }

    /// Stops using `DELEX` or `DELIFEQ` if this response shows that the server does not accept it.
    pub(super) fn check_native_release(&self, response: Value) {
        if let Err(error) = response.extract_error()
            && let ServerErrorKind::UnknownCommand | ServerErrorKind::CommandNotPermitted =
                ServerErrorKind::read(&text(&error))
        {
            self.refuses_native_release.store(true, Relaxed);
        }
    }
}

/// Passes a busy lock's remaining TTL to the caller, from the responses to an acquire and to the `PTTL` after it.
pub(super) fn note_remaining(request: &NodeCommand, acquire: &Value, pttl: &Value) {
    if let (Some(remaining), &Value::Int(millis)) = (request.owner.remaining.get(), pttl)
        && is_held(acquire)
    {
        // A `PTTL` of -1 means that the lock has no TTL, and -2 that it vanished between the two commands.
        let left = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
        remaining.get_or_init(|| (millis != -1).then_some(left));
    }
}

fn is_held(answer: &Value) -> bool {
    match answer {
        Value::Array(words) => {
            matches!(words.first(), Some(Value::BulkString(kind)) if kind == b"held")
        }
        answer => matches!(answer, Value::BulkString(_)),
    }
}
