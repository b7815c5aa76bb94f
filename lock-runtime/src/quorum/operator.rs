//! An operator's requests that take one step on all nodes: an inspection, and a change to a pause.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use crate::error::NodeVote;
use crate::key::LockKey;
use crate::node::{Deadline, Holder, KeyState, Node, NodeError, PauseChange, Pending};

impl Quorum {
    /// Skips the nodes that have an entry in `failed`, and returns that error for them.
    pub(crate) async fn inspect(
        &self,
        key: &LockKey,
        failed: &[Option<NodeError>],
    ) -> Vec<Result<KeyState, NodeError>> {
        self.startup.finished().await;
        let wire_key = key.prefixed(&self.context.prefix);
        let inspect = |node: Arc<dyn Node>, deadline| node.inspect(Arc::clone(&wire_key), deadline);
        self.ask_patiently(failed, inspect).await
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
        let pause =
            |node: Arc<dyn Node>, until| node.pause(Arc::clone(&wire_key), change, time, until);
        self.ask_patiently(&[], pause).await
    }

    /// Sends a request with the [long deadline](Self::long_deadline) to all nodes. A node with an entry in `failed` would delay
    /// every step, so it is skipped, and that error is its response.
    pub(crate) async fn ask_patiently<T: Send + Sync + 'static>(
        &self,
        failed: &[Option<NodeError>],
        request: impl Fn(Arc<dyn Node>, Deadline) -> Pending<T>,
    ) -> Vec<Result<T, NodeError>> {
        let deadline = self.long_deadline();
        self.ask_all(deadline, |node, position| match failed.get(position) {
            Some(Some(error)) => Box::pin(ready(Err(error.clone()))),
            _ => request(node, deadline),
        })
        .await
    }

    /// Takes each node's error, if it has one. Returns whether a majority has none, and the votes of the others.
    pub(crate) fn count_failures<'a>(
        &self,
        errors: impl Iterator<Item = Option<&'a NodeError>>,
    ) -> (bool, Vec<NodeVote>) {
        let failed = self.nodes.iter().zip(errors).filter_map(|(node, error)| {
            let (node, vote) = (Arc::clone(node.name()), error?.into());
            Some(NodeVote { node, vote })
        });
        let failed: Vec<_> = failed.collect();
        (self.nodes.len() - failed.len() >= self.majority(), failed)
    }

    /// The deadline for an administrative request, which can wait longer than a lock call.
    pub(crate) fn long_deadline(&self) -> Deadline {
        const MIN_TIMEOUT: Duration = Duration::from_secs(1);
        Deadline::within(self.node_timeout.saturating_mul(4).max(MIN_TIMEOUT))
    }
}
