//! Writes and reads the recent runs of a job. Both are best effort: a write is not retried, and a read merges what the nodes
//! that respond have.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::key::LockKey;
use crate::node::{MAX_RUNS, Node, Run, runs_key};
use crate::quorum::Quorum;

/// How many writes are sent at a time. It is small, because renewals queue on the same connections.
pub(in crate::quorum) const MAX_CONCURRENT_WRITES: usize = 64;

/// How many writes may wait. Further ones are dropped.
pub(in crate::quorum) const MAX_QUEUED_WRITES: usize = 16_384;

impl Quorum {
    /// Sends a run to all nodes in the background, and drops `until_written` once a majority has responded, so
    /// that a silent node delays neither the later writes nor a shutdown.
    pub(crate) fn add_run(
        self: &Arc<Self>,
        key: &LockKey,
        run: &Run,
        ttl: Duration,
        until_written: impl Send + 'static,
    ) {
        let key = Arc::from(runs_key(&key.prefixed(&self.context.prefix)));
        let add = |node: Arc<dyn Node>| node.add_run(Arc::clone(&key), run, ttl, self.node_timeout);
        let mut writes: FuturesUnordered<_> = self.nodes.iter().map(Arc::clone).map(add).collect();
        let quorum = Arc::clone(self);
        self.context.runtime.spawn(async move {
            if let Ok(_queued) = quorum.queued_runs.try_acquire() {
                let sending = quorum.sent_runs.acquire().await;
                writes.by_ref().take(quorum.majority()).count().await;
                drop((sending, until_written));
                writes.count().await;
            }
        });
    }

    /// Returns the job's recent runs, the newest first. Leaves out the nodes for which `skips` is true.
    pub(crate) async fn runs(&self, key: &LockKey, skips: impl Fn(usize) -> bool) -> Vec<Run> {
        let key = Arc::from(runs_key(&key.prefixed(&self.context.prefix)));
        let deadline = self.long_deadline();
        let values = self.ask_all(deadline, |node, position| {
            if skips(position) {
                return Box::pin(ready(Ok(None)));
            }
            node.holder(Arc::clone(&key), deadline)
        });

        let mut runs: Vec<Run> = Vec::new();
        for value in values.await.into_iter().flatten().flatten() {
            for run in Run::read_all(value.owner.as_bytes()).into_iter().rev() {
                match runs.iter_mut().find(|it| it.owner == run.owner) {
                    Some(known) if run.has_ended() => *known = run,
                    Some(_) => {}
                    None => runs.push(run),
                }
            }
        }
        // The sort is stable, so runs that started in the same millisecond keep the order of the first node.
        runs.sort_by_key(|run| Reverse(run.started));
        runs.truncate(MAX_RUNS);
        runs
    }
}
