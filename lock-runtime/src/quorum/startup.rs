//! Waits for a manager's first connections, and bootstraps a new deployment.
//!
//! The first connections have their own timeout. DNS, TLS and authentication take several round trips, whereas
//! `node_timeout` is meant for one.
//!
//! A node that has just started does not vote, because it may have lost locks. If all nodes are new, there were no
//! locks to lose, so all of them may vote immediately.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Quorum;
use crate::node::{Deadline, FIRST_CONNECTION_TIMEOUT, NodeError, VotingState};
use crate::telemetry::{log, report};

/// Signals the end of startup, which is when the channel's sender is dropped. The default value has already finished.
#[derive(Clone, Debug, Default)]
pub(crate) struct Startup(Option<watch::Receiver<()>>);

impl Startup {
    pub(crate) fn is_finished(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|open| open.has_changed().is_err())
    }

    pub(crate) async fn finished(&self) {
        if let Some(mut open) = self.0.clone() {
            // No value is ever sent, so this returns only when the sender is dropped.
            let _ = open.changed().await;
        }
    }
}

impl Quorum {
    /// Makes calls wait until a majority can vote, a majority is out of reach, or all connection attempts have ended.
    /// `servers` are the nodes that need a connection.
    pub(crate) fn start_with<N, F>(&mut self, servers: Vec<N>, connected: fn(N, Deadline) -> F)
    where
        N: Send + 'static,
        F: Future<Output = Result<(), NodeError>> + Send + 'static,
    {
        let nodes = self.nodes.len();
        let needed = self.majority();
        let mut voting = nodes - servers.len();
        let mut failed = 0;
        if voting >= needed {
            return;
        }
        let (running, open) = watch::channel(());
        self.startup = Startup(Some(open));
        self.context.runtime.spawn(async move {
            let deadline = Deadline::within(FIRST_CONNECTION_TIMEOUT);
            let mut servers: FuturesUnordered<_> = servers
                .into_iter()
                .map(|server| connected(server, deadline))
                .collect();
            while voting < needed && nodes - failed >= needed {
                match servers.next().await {
                    Some(Ok(())) => voting += 1,
                    // Keep waiting, because new nodes can be bootstrapped only once all of them are connected.
                    Some(Err(NodeError::Abstains(_))) => {}
                    Some(Err(_)) => failed += 1,
                    None => break,
                }
            }
            drop(running);
        });
    }
}

/// The maximum number of times that [`bootstrap`] reads the nodes' voting states.
const MAX_BOOTSTRAP_ROUNDS: u32 = 10;
/// The delay between those reads while another client may be bootstrapping the nodes.
const BOOTSTRAP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Lets all nodes vote if none of them has a record of ever voting. Returns whether a majority can vote now, even if
/// another client did the bootstrapping.
///
/// The nodes are queried twice. If both rounds show the same new incarnations, there was a moment when all nodes were
/// new. An unreachable node may have voted before, so it prevents the bootstrap.
pub(super) async fn bootstrap(quorum: &Quorum) -> bool {
    let needed = quorum.majority();
    let mut new_before = None;
    for _ in 0..MAX_BOOTSTRAP_ROUNDS {
        let deadline = quorum.deadline();
        let states = quorum
            .ask_all(deadline, |node, _| node.voting_state(deadline))
            .await;
        let votes = |state: &&Result<VotingState, NodeError>| **state == Ok(VotingState::Votes);
        let voting = states.iter().filter(votes).count();
        if voting >= needed {
            return true;
        }
        let new: Vec<_> = states.iter().filter_map(new_incarnation).collect();
        if new.len() == states.len() {
            if new_before.as_ref() != Some(&new) {
                new_before = Some(new);
                continue;
            }
            report(|| {
                log!(
                    info,
                    "the lock nodes are new, and their votes count from now on"
                );
            });
            let deadline = quorum.deadline();
            let granted = quorum.ask_all(deadline, |node, position| {
                node.grant_vote(Arc::clone(&new[position]), deadline)
            });
            return granted.await.into_iter().flatten().count() >= needed;
        }
        new_before = None;
        // Retry only for a mix of voting and new nodes, which may mean that another client is bootstrapping them.
        if voting == 0 || new.is_empty() {
            return false;
        }
        sleep(BOOTSTRAP_POLL_INTERVAL).await;
    }
    false
}

/// Returns the node's incarnation, an ID that changes with each restart or promotion, if the node has no record of
/// ever voting.
fn new_incarnation(state: &Result<VotingState, NodeError>) -> Option<Arc<str>> {
    match state {
        Ok(VotingState::Abstains { new, .. }) => new.clone(),
        Ok(VotingState::Votes) | Err(_) => None,
    }
}
