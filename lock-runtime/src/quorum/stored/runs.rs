//! Writes and reads the recent runs of a job. Both are best effort: a write is not retried, and a read merges what the nodes
//! that respond have.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::ready;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::key::LockKey;
use crate::node::{Node, NodeError, Run, RunList, RunsUpdate, Text, runs_key};
use crate::quorum::Quorum;

/// How many writes are sent at a time. It is small, because renewals queue on the same connections.
pub(in crate::quorum) const MAX_CONCURRENT_WRITES: usize = 64;

/// How many writes may wait. Further ones are dropped.
pub(in crate::quorum) const MAX_QUEUED_WRITES: usize = 16_384;

impl Quorum {
    /// Sends an update to all nodes in the background, and drops `until_written` once a majority has stored it, so
    /// that a silent node delays neither the later writes nor a shutdown.
    pub(crate) fn update_runs(
        self: &Arc<Self>,
        key: &LockKey,
        update: &RunsUpdate,
        until_written: impl Send + 'static,
    ) {
        let key = Arc::from(runs_key(&key.prefixed(&self.context.prefix)));
        let add =
            |node: Arc<dyn Node>| node.update_runs(Arc::clone(&key), update, self.node_timeout);
        let mut writes: FuturesUnordered<_> = self.nodes.iter().map(Arc::clone).map(add).collect();
        let quorum = Arc::clone(self);
        self.context.runtime.spawn(async move {
            if let Ok(_queued) = quorum.queued_runs.try_acquire() {
                let sending = quorum.sent_runs.acquire().await;
                let stored = writes.by_ref().filter(|write| ready(write.is_ok()));
                stored.take(quorum.majority()).count().await;
                drop((sending, until_written));
                writes.count().await;
            }
        });
    }

    /// Returns what each node has of the job's recent runs. It skips the nodes that have an entry in `failed`.
    pub(crate) async fn runs(
        &self,
        key: &LockKey,
        failed: &[Option<NodeError>],
    ) -> Vec<Result<RunList, NodeError>> {
        let key = Arc::from(runs_key(&key.prefixed(&self.context.prefix)));
        let values = self.ask_patiently(failed, |node, until| node.get(Arc::clone(&key), until));
        values.await.into_iter().map(|it| it.map(parse)).collect()
    }

    /// Returns the job's recent runs as soon as a majority has responded, or `None` if none does within `node_timeout`.
    pub(crate) async fn runs_of_majority(&self, key: &LockKey) -> Option<Vec<Run>> {
        let key = Arc::from(runs_key(&key.prefixed(&self.context.prefix)));
        let read = async {
            let deadline = self.deadline();
            let read = |node: Arc<dyn Node>| deadline.limit(node.get(Arc::clone(&key), deadline));
            let reads: FuturesUnordered<_> = self.nodes.iter().cloned().map(read).collect();
            let values = reads.filter_map(|value| ready(value.ok()));
            values.take(self.majority()).collect::<Vec<_>>().await
        };
        let values = self.context.runtime.run(pin!(read)).await?;
        let runs: Vec<_> = values.into_iter().map(|value| parse(value).runs).collect();
        (runs.len() == self.majority()).then(|| Run::merge(runs))
    }
}

fn parse(value: Option<Text>) -> RunList {
    value.map_or_default(|it| RunList::read(&it.bytes))
}
