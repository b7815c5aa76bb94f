//! Queries a Cluster's servers for the slot map.
//!
//! Connected servers are queried first. They may have been removed or partitioned from the cluster, so if none gives a
//! usable response, the seed servers from the URL and the known replicas are queried too.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::time::{timeout, timeout_at};

use super::Cluster;
use super::topology::Topology;
use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::redis::connection::Address;
use crate::node::redis::info::info_field;
use crate::node::redis::managed_connection::ManagedConnection;
use crate::node::redis::server::Server;
use crate::node::{Deadline, FIRST_CONNECTION_TIMEOUT, NodeError};

/// The maximum number of connected servers queried per refresh.
const MAX_CONNECTED_QUERIES: usize = 3;

/// The maximum number of seed servers and replicas queried per refresh.
const MAX_SEED_QUERIES: usize = 16;

/// One server's view of the cluster.
pub(super) struct ClusterView {
    pub(super) topology: Topology,
    /// The server's `cluster_current_epoch`, which orders changes of slot ownership. Zero if it is not reported.
    pub(super) epoch: u64,
    /// Whether the server considers the cluster down, and so rejects requests with `CLUSTERDOWN`.
    pub(super) is_down: bool,
}

/// The fallback for a refresh without a usable response: the newest view that was outdated or reported the cluster as
/// down, and the errors of the servers that failed.
#[derive(Default)]
struct InconclusiveReplies {
    newest: Option<ClusterView>,
    errors: BTreeMap<Option<Address>, ConnectError>,
}

impl Cluster {
    /// Queries a subset of the servers for the slot map. The subset rotates with `round`.
    pub(super) async fn query_slots(&self, round: usize) -> Result<ClusterView, ConnectError> {
        let mut connected: Vec<_> = self.known.borrow().servers.values().cloned().collect();
        connected.retain(|server| server.node_state().up);
        let first = round % connected.len().max(1);
        connected.rotate_left(first);
        connected.truncate(MAX_CONNECTED_QUERIES);
        let mut inconclusive = InconclusiveReplies::default();
        if let Some(answer) = self.first_usable(&connected, &mut inconclusive).await {
            return Ok(answer);
        }

        let replicas = self.known.borrow().replicas.clone();
        let addresses: Vec<_> = self.seeds.iter().chain(&replicas).collect();
        let first = round.wrapping_mul(MAX_SEED_QUERIES) % addresses.len().max(1);
        let candidates = || {
            addresses
                .iter()
                .cycle()
                .skip(first)
                .take(addresses.len().min(MAX_SEED_QUERIES))
        };
        let mut others: Vec<_> = candidates()
            .filter_map(|address| self.server(address))
            .collect();
        others.retain(|other| !connected.iter().any(|asked| Arc::ptr_eq(asked, other)));
        if let Some(answer) = self.first_usable(&others, &mut inconclusive).await {
            return Ok(answer);
        }
        let newest = inconclusive
            .newest
            .ok_or_else(|| combine_errors(&inconclusive.errors))?;
        // Keep the connections to these servers open for the next round.
        for address in candidates() {
            self.retain_server(address);
        }
        Ok(newest)
    }

    async fn first_usable(
        &self,
        servers: &[Arc<ManagedConnection>],
        inconclusive: &mut InconclusiveReplies,
    ) -> Option<ClusterView> {
        let epoch = self.known.borrow().epoch;
        let mut limit = self.config.connect_timeout();
        if self.known.borrow().owners.is_empty() {
            limit = limit.max(FIRST_CONNECTION_TIMEOUT);
        }
        let deadline = Deadline::within(limit);
        let mut answers: FuturesUnordered<_> = servers
            .iter()
            .map(|server| query_slots(server, deadline))
            .collect();
        loop {
            let (server, answer) = match inconclusive.newest {
                // During a failover, the unresponsive primary must not delay the next round.
                Some(_) => timeout(self.config.node_timeout, answers.next())
                    .await
                    .ok()??,
                None => answers.next().await?,
            };
            match answer {
                Ok(answer) if answer.epoch >= epoch && !answer.is_down => return Some(answer),
                Ok(answer) => {
                    if inconclusive
                        .newest
                        .as_ref()
                        .is_none_or(|newest| newest.epoch < answer.epoch)
                    {
                        inconclusive.newest = Some(answer);
                    }
                }
                Err(error) => drop(inconclusive.errors.insert(server.address().cloned(), error)),
            }
        }
    }
}

async fn query_slots(
    server: &ManagedConnection,
    deadline: Deadline,
) -> (&ManagedConnection, Result<ClusterView, ConnectError>) {
    let answer = async {
        let connected = server.server(deadline).await?;
        connected.check_responsive()?;
        let mut slots = redis::cmd("CLUSTER");
        let (slots, info) =
            join(connected.send(slots.arg("SLOTS")), cluster_info(&connected)).await;
        let epoch = info_field(&info, "cluster_current_epoch").and_then(|epoch| epoch.parse().ok());
        Ok(ClusterView {
            topology: Topology::read(&slots?, server.address())?,
            epoch: epoch.unwrap_or(0),
            is_down: is_down(&info),
        })
    };
    let answer = timeout_at(deadline.at(), answer).await;
    let late = || Err(DownCause::Silent.because("no answer"));
    (server, answer.unwrap_or_else(|_| late()))
}

/// Fails if the server reports that its Cluster is down. Such a server rejects all commands with keys, but still
/// responds to `PING`.
pub(in crate::node::redis) async fn check_state(server: &Server) -> Result<(), NodeError> {
    if server.config.cluster_refresh.is_some() && is_down(&cluster_info(server).await) {
        return Err(NodeError::unusable("it reports that its cluster is down"));
    }
    Ok(())
}

/// Returns `CLUSTER INFO`, or an empty string if the command fails, for example for lack of permission.
async fn cluster_info(server: &Server) -> String {
    let info = server.send(redis::cmd("CLUSTER").arg("INFO")).await.ok();
    info.and_then(|info| redis::from_redis_value(info).ok())
        .unwrap_or_default()
}

fn is_down(info: &str) -> bool {
    info_field(info, "cluster_state") == Some("fail")
}

/// Combines the errors of individual servers into one error for the cluster.
fn combine_errors(errors: &BTreeMap<Option<Address>, ConnectError>) -> ConnectError {
    let Some(first) = errors.values().next() else {
        return "none of its servers is known".into();
    };
    if errors.values().all(|error| error == first) {
        return first.clone();
    }
    let is_same = errors.values().all(|error| error.cause == first.cause);
    let cause = if is_same {
        first.cause
    } else {
        DownCause::Other
    };
    let errors = errors.iter().map(|(address, error)| match address {
        Some(address) => format!("{address}: {error}"),
        None => error.to_string(),
    });
    cause.because(errors.collect::<Vec<_>>().join("; "))
}
