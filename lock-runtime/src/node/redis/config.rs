//! The connection settings of a node's servers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use redis::RedisConnectionInfo;
use tokio::sync::Notify;

use super::connection::{Address, Drivers, Timeouts};
use super::credentials::Feed;
use super::keys;
use super::server_ids::NodeServers;
use super::tls::Connector;
use crate::node::risks::Risks;
use crate::telemetry::NodeMeter;
use crate::util::hash::stable_hash;

#[derive(Clone, Debug)]
pub(crate) struct ServerConfig {
    /// The name shown in logs and errors. It never contains a password.
    pub(crate) name: Arc<str>,
    pub(crate) endpoint: Endpoint,
    pub(crate) login: RedisConnectionInfo,
    /// Rotating credentials, which override those in `login` if a source is configured.
    pub(crate) credentials: Feed,
    /// The TLS connector, which is also used for sentinels. `None` disables TLS.
    pub(crate) tls: Option<Arc<Connector>>,
    pub(crate) node_timeout: Duration,
    /// How many replicas must confirm a write. [`replicas`](super::replicas) lists the writes that need confirmation.
    pub(crate) replicas: usize,
    /// The longest lock TTL, which a restarted or promoted server must wait out before it votes. `None` disables the
    /// restart guard.
    pub(crate) max_ttl: Option<Duration>,
    pub(crate) prefix: Arc<str>,
    /// The node's handle to the registry that prevents two nodes from using the same server.
    pub(crate) servers: NodeServers,
    pub(crate) drivers: Drivers,
    pub(crate) meter: Arc<NodeMeter>,
    pub(crate) accepted: Risks,
    /// Whether this process has used a Cluster. Its servers share this flag, because a failover replaces one with another.
    pub(crate) was_used: Arc<AtomicBool>,
    /// Set only for a manager's only node. Notified when its server has restarted or failed over, and may have lost
    /// locks.
    pub(crate) replaced: Option<Arc<Notify>>,
    /// Set only for a Cluster server. Notified when the connection fails, to refresh the slot map in case of a
    /// failover.
    pub(crate) cluster_refresh: Option<Arc<Notify>>,
}

/// How the server of a node is found.
#[derive(Clone, Debug)]
pub(crate) enum Endpoint {
    Server(Address),
    Sentinels(Sentinels),
    /// The seed servers of a Cluster, from which the others are discovered.
    Cluster(Vec<Address>),
}

/// The sentinels that know the primary of a group.
#[derive(Clone, Debug)]
pub(crate) struct Sentinels {
    pub(crate) group: String,
    pub(crate) hosts: Vec<Address>,
    /// The credentials for the sentinels. The Redis servers use [`ServerConfig::login`].
    pub(crate) login: RedisConnectionInfo,
}

impl ServerConfig {
    pub(super) fn report_replacement(&self) {
        if let Some(replaced) = &self.replaced {
            replaced.notify_one();
        }
    }

    /// Returns the key of the voting record, which says in which [incarnation](super::restart_guard) a server was
    /// allowed to vote.
    pub(super) fn votes_key(&self) -> String {
        [&*self.prefix, keys::VOTES].concat()
    }

    /// Returns the key that records when a client first saw a promoted server's current incarnation. It is named like a
    /// fencing token's key, so no lock can collide with it and the usual ACL rules cover it.
    pub(super) fn first_seen_key(&self) -> Arc<str> {
        keys::fence(&self.votes_key())
    }

    /// Returns the value of `lock_node_id`, which identifies a server process together with the database and the
    /// prefix. Without a `run_id`, the node's name stands in for the process. The value is never 0, and must be the same
    /// in all versions.
    pub(super) fn store_id(&self, run_id: Option<&str>) -> u32 {
        let keyspace = format!("{} {}", self.login.db(), self.prefix);
        let hash = stable_hash(run_id.unwrap_or(&self.name), &keyspace);
        ((hash >> 32) as u32).max(1)
    }

    /// Returns advice for a port that accepts a connection and then stays silent, as some TLS ports do if they receive
    /// plain text. It is empty if that cannot be the cause.
    pub(super) fn tls_hint(&self, address: &Address, has_responded: bool) -> &'static str {
        if self.tls.is_none() && matches!(address, Address::Tcp(..)) && !has_responded {
            " (if its port needs TLS, use rediss://)"
        } else {
            ""
        }
    }

    pub(super) fn timeouts(&self, handshake_timeout: Duration) -> Timeouts {
        Timeouts {
            request: self.node_timeout,
            silent: self.node_timeout.saturating_mul(2),
            closed: self.connect_timeout().saturating_add(self.node_timeout),
            // Longer than the handshake timeout, so that a stalled handshake reports its own error.
            closed_in_handshake: handshake_timeout.saturating_add(self.node_timeout),
        }
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        const MIN: Duration = Duration::from_millis(500);
        self.node_timeout.saturating_mul(4).max(MIN)
    }
}
