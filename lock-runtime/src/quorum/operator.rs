//! An operator's requests that take one step on all nodes: an inspection, and a change to a pause.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use crate::key::LockKey;
use crate::node::{Deadline, Holder, KeyState, NodeError, PauseChange};

impl Quorum {
    /// Skips the nodes that have an entry in `failed`, and returns that error for them.
    pub(crate) async fn inspect(
        &self,
        key: &LockKey,
        failed: &[Option<NodeError>],
    ) -> Vec<Result<KeyState, NodeError>> {
        self.startup.finished().await;
        let wire_key = key.prefixed(&self.context.prefix);
        let deadline = self.long_deadline();
        self.ask_all(deadline, |node, position| match failed.get(position) {
            Some(Some(error)) => Box::pin(ready(Err(error.clone()))),
            _ => node.inspect(Arc::clone(&wire_key), deadline),
        })
        .await
    }

    /// Writes or shortens a pause on all nodes. Returns each node's holder afterwards.
    pub(crate) async fn pause(
        &self,
        key: &LockKey,
        change: PauseChange,
        time: Duration,
    ) -> Vec<Result<Option<Holder>, NodeError>> {
        self.startup.finished().await;
        let wire_key = key.prefixed(&self.context.prefix);
        // No lease lasts longer than `max_ttl`, so the holder has stopped by then.
        let time = time.max(self.context.max_ttl);
        let deadline = self.long_deadline();
        self.ask_all(deadline, |node, _| {
            node.pause(Arc::clone(&wire_key), change, time, deadline)
        })
        .await
    }

    /// The deadline for an administrative request, which can wait longer than a lock call.
    pub(crate) fn long_deadline(&self) -> Deadline {
        const MIN_TIMEOUT: Duration = Duration::from_secs(1);
        Deadline::within(self.node_timeout.saturating_mul(4).max(MIN_TIMEOUT))
    }
}
