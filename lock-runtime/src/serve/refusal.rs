//! Halts a rollout whose servers are refused. It would otherwise replace every working replica, and stop all jobs.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::manager::servers::Failure;
use crate::node::{Deadline, FIRST_CONNECTION_TIMEOUT};
use crate::quorum::Quorum;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Completes if refused nodes leave no quorum. That can happen until a quorum has connected, because a server that is
/// down at first can turn out to be unsafe.
pub(super) async fn without_quorum(quorum: &Quorum) -> Failure {
    let nodes = quorum.nodes();
    loop {
        let deadline = Deadline::within(FIRST_CONNECTION_TIMEOUT);
        let results = nodes
            .iter()
            .map(|node| Arc::clone(node).wait_connected(deadline));
        let results = join_all(results).await;
        if results.iter().flatten().count() >= quorum.majority() {
            return pending().await;
        }

        let mut refusals = Vec::new();
        for (node, result) in nodes.iter().zip(results) {
            if let Err(error) = result
                && error.is_refusal()
            {
                refusals.push(format!("{}: {error}", node.name()));
            }
        }
        if nodes.len() - refusals.len() < quorum.majority() {
            return Failure {
                kind: io::ErrorKind::Other,
                message: format!(
                    "too few lock nodes are safe to use: {}",
                    refusals.join("; ")
                ),
            };
        }
        sleep(POLL_INTERVAL).await;
    }
}
