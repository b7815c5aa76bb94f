//! The start of a manager, and of a new deployment.
//!
//! The first connections get their own time. With DNS, TLS and a login, they need several round trips, but
//! `node_timeout` is meant for one.
//!
//! The vote of a node that has just started does not count, because the node may have forgotten locks. If all nodes are
//! new, there is nothing to forget, and all votes count at once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Quorum;
use crate::node::{Deadline, FIRST_CONNECTION, NodeError, VotingState};
use crate::telemetry::report;

/// It is over when the sender is dropped. The default is over.
#[derive(Clone, Debug, Default)]
pub(crate) struct Startup(Option<watch::Receiver<()>>);

impl Startup {
    pub(crate) fn is_over(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|open| open.has_changed().is_err())
    }

    pub(crate) async fn over(&self) {
        if let Some(mut open) = self.0.clone() {
            // Nothing is sent.
            let _ = open.changed().await;
        }
    }
}

impl Quorum {
    /// Makes calls wait until a majority votes, or cannot be reached. `servers`: the nodes that need a connection.
    pub(crate) fn start_with<N, F>(&mut self, servers: Vec<N>, connected: fn(N, Deadline) -> F)
    where
        N: Send + 'static,
        F: Future<Output = Result<(), NodeError>> + Send + 'static,
    {
        let (nodes, needed) = (self.nodes.len(), self.majority());
        let (mut voting, mut failed) = (nodes - servers.len(), 0);
        if voting >= needed {
            return;
        }
        let (running, open) = watch::channel(());
        self.startup = Startup(Some(open));
        self.runtime.spawn(async move {
            let deadline = Deadline::within(FIRST_CONNECTION);
            let mut servers: FuturesUnordered<_> = servers
                .into_iter()
                .map(|server| connected(server, deadline))
                .collect();
            while voting < needed && nodes - failed >= needed {
                match servers.next().await {
                    Some(Ok(())) => voting += 1,
                    // New nodes only get their votes if all of them are connected.
                    Some(Err(NodeError::Abstains(_))) => {}
                    Some(Err(_)) => failed += 1,
                    None => break,
                }
            }
            drop(running);
        });
    }
}

/// How often to look again while another client grants the votes, and the pause before.
const ROUNDS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(10);

/// Grants the votes of all nodes if no vote has ever counted. Returns whether a majority votes now, even if another
/// client has caused that.
///
/// The nodes are asked twice. If all of them give the same answers, there was a moment at which all were new. If a node
/// cannot be asked, its vote may have counted before. Then no vote is granted.
pub(super) async fn bootstrap(quorum: &Quorum) -> bool {
    let needed = quorum.majority();
    let mut new_before = None;
    for _ in 0..ROUNDS {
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
            report(|| tracing::info!("the lock nodes are new, and their votes count from now on"));
            let deadline = quorum.deadline();
            let granted = quorum.ask_all(deadline, |node, position| {
                node.grant_vote(Arc::clone(&new[position]), deadline)
            });
            return granted.await.into_iter().flatten().count() >= needed;
        }
        new_before = None;
        // Another client may be granting the votes.
        if voting == 0 || new.is_empty() {
            return false;
        }
        sleep(PAUSE).await;
    }
    false
}

/// The incarnation of a node whose vote has never counted.
fn new_incarnation(state: &Result<VotingState, NodeError>) -> Option<Arc<str>> {
    match state {
        Ok(VotingState::Abstains { new, .. }) => new.clone(),
        Ok(VotingState::Votes) | Err(_) => None,
    }
}
