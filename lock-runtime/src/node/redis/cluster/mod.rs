//! Tracks which server of a Redis Cluster owns each slot.
//!
//! The slot map is refreshed every 30 seconds, and whenever it may be stale, such as after a lost connection or a
//! `MOVED` redirect. Responses with an outdated epoch are used only as a last resort. A server without slots is
//! dropped, unless a recent redirect pointed to it or the next refresh may need to query it.
//!
//! While a slot migrates, usually for a few milliseconds, its free locks cannot be acquired with a fencing token, so
//! its jobs cannot start. Waiters for a key that has already moved get no notification, and detect its release by
//! polling.
//!
//! Releases on a Cluster always use the script, even if the servers have `DELEX` or `DELIFEQ`.

mod route;
mod survey;
mod topology;

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout, timeout_at};

use super::config::{Endpoint, ServerConfig};
use super::connection::Address;
use super::keys;
use super::keys::SLOTS;
use super::managed_connection::ManagedConnection;
use crate::node::connect_error::ConnectError;
use crate::node::{Deadline, Health, NodeError, ShardId};
use crate::telemetry::{RecentReasons, log, report, targets};
use crate::util::time::Backoff;
use survey::ClusterView;
use topology::MAX_SERVERS;

pub(super) use route::{Servers, send_each};
pub(super) use survey::check_state;
pub(super) use topology::Topology;

/// The minimum and maximum backoff after a refresh that fails or leaves a slot without a connected server.
const REFRESH_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(50), Duration::from_millis(500));

/// How often the slot map is refreshed if nothing triggers a refresh earlier.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

const NOT_CONNECTED: &str = "not connected yet";

pub(super) struct Cluster {
    /// The settings that all servers share.
    config: ServerConfig,
    /// The servers listed in the URL, from which the others are discovered.
    seeds: Vec<Address>,
    known: watch::Sender<SlotMap>,
    /// Notified when the slot map may be out of date.
    changed: Arc<Notify>,
}

#[derive(Default)]
struct SlotMap {
    servers: BTreeMap<Address, Arc<ManagedConnection>>,
    /// The owner of each slot. Empty until the first successful refresh.
    owners: Vec<Option<Arc<ManagedConnection>>>,
    shards: Vec<Shard>,
    replicas: Vec<Address>,
    /// The `cluster_current_epoch` of the server that reported this map.
    epoch: u64,
    /// The error of the last refresh, if it failed.
    error: Option<ConnectError>,
}

/// A primary and the number of slots that it owns. A server counts as owning all slots if it is not in a Cluster, or if
/// a hash tag in the prefix puts every key on it.
#[derive(Clone)]
pub(super) struct Shard {
    pub(super) server: Arc<ManagedConnection>,
    pub(super) slots: usize,
    /// One of the server's slots, for building a key that it stores. `None` outside a Cluster.
    pub(super) slot: Option<u16>,
}

impl Cluster {
    pub(super) fn new(config: ServerConfig, seeds: Vec<Address>) -> Arc<Self> {
        let changed = Arc::new(Notify::new());
        let drivers = config.drivers.clone();
        let cluster = Arc::new(Self {
            config,
            seeds,
            known: watch::Sender::default(),
            changed: Arc::clone(&changed),
        });
        drivers.spawn(refresh_loop(Arc::downgrade(&cluster), changed));
        cluster
    }

    /// Requests a background refresh of the slot map.
    pub(super) fn refresh(&self) {
        self.changed.notify_one();
    }

    /// The health of the shard that stores `key`.
    pub(super) fn health(&self, key: &str) -> Health {
        let owner = self.known.borrow().owner(keys::slot(key));
        owner.map_or(Health::Unavailable, |server| server.health())
    }

    /// Identifies the shard that owns `slot` by [one of its slots](Shard::slot).
    pub(super) fn shard(&self, slot: u16) -> ShardId {
        let known = self.known.borrow();
        let shard = known.owner(slot).and_then(|owner| {
            let mut shards = known.shards.iter();
            shards.find(|shard| Arc::ptr_eq(&shard.server, &owner))
        });
        ShardId(shard.and_then(|shard| shard.slot).unwrap_or_default())
    }

    pub(super) fn server_of(&self, ShardId(slot): ShardId) -> Option<Arc<ManagedConnection>> {
        self.known.borrow().owner(slot)
    }

    /// Returns the server that owns `slot`, waiting for the first slot map if necessary.
    async fn owner(
        &self,
        slot: u16,
        deadline: Deadline,
    ) -> Result<Arc<ManagedConnection>, NodeError> {
        self.wait_for_slots(deadline).await?;
        self.known.borrow().owner(slot).ok_or_else(|| {
            self.refresh();
            NodeError::unusable(format!("no server of the cluster has slot {slot}"))
        })
    }

    /// Requests a refresh and waits until a server other than `old` owns `slot`. Returns `false` on timeout.
    async fn wait_for_new_owner(
        &self,
        slot: u16,
        old: &Arc<ManagedConnection>,
        deadline: Deadline,
    ) -> bool {
        self.refresh();
        let mut known = self.known.subscribe();
        let is_other =
            |known: &SlotMap| known.owner(slot).is_some_and(|new| !Arc::ptr_eq(&new, old));
        let changed = timeout_at(deadline.at(), known.wait_for(is_other)).await;
        matches!(changed, Ok(Ok(_)))
    }

    /// Returns the server at `address`, such as a redirect target, and keeps it through the next refresh even if it
    /// owns no slots. Returns `None` if the server limit is reached.
    fn retain_server(&self, address: &Address) -> Option<Arc<ManagedConnection>> {
        let server = self.server(address)?;
        server.is_retained.store(true, Ordering::Relaxed);
        Some(server)
    }

    /// Applies a `MOVED` redirect to the slot map, and requests a full refresh.
    fn record_move(&self, slot: u16, owner: &Arc<ManagedConnection>) {
        self.known.send_modify(|known| {
            if let Some(entry) = known.owners.get_mut(usize::from(slot)) {
                *entry = Some(Arc::clone(owner));
            }
        });
        self.refresh();
    }

    /// Returns the known servers that can store locks with this prefix.
    fn shards(&self, prefix: &str) -> Vec<Shard> {
        let known = self.known.borrow();
        if keys::tag(prefix).is_none() {
            return known.shards.clone();
        }
        // The prefix has a hash tag, so all its keys are in one slot.
        let slot = keys::slot(prefix);
        let shard = |server| Shard {
            server,
            slots: usize::from(SLOTS),
            slot: Some(slot),
        };
        known.owner(slot).map(shard).into_iter().collect()
    }

    async fn wait_for_slots(&self, deadline: Deadline) -> Result<(), ConnectError> {
        let mut known = self.known.subscribe();
        let is_answered = |known: &SlotMap| !known.owners.is_empty() || known.error.is_some();
        match timeout_at(deadline.at(), known.wait_for(is_answered)).await {
            Ok(Ok(known)) if !known.owners.is_empty() => Ok(()),
            Ok(Ok(known)) => Err(known.error.clone().unwrap_or_else(|| NOT_CONNECTED.into())),
            Ok(Err(_)) | Err(_) => Err(NOT_CONNECTED.into()),
        }
    }

    /// Returns the connection to `address`, creating it if necessary. Returns `None` if the server limit is reached.
    fn server(&self, address: &Address) -> Option<Arc<ManagedConnection>> {
        let known = self.known.borrow();
        if let Some(server) = known.servers.get(address) {
            return Some(Arc::clone(server));
        }
        // While a cluster is being replaced, both its old and its new servers are briefly known.
        if known.servers.len() >= 2 * MAX_SERVERS {
            return None;
        }
        drop(known);
        let mut server = ManagedConnection::new(ServerConfig {
            name: format!("{address} of cluster {}", self.config.name).into(),
            endpoint: Endpoint::Server(address.clone()),
            cluster_refresh: Some(Arc::clone(&self.changed)),
            ..self.config.clone()
        });
        self.known.send_if_modified(|known| {
            // Another caller may have added the server in the meantime.
            let entry = known.servers.entry(address.clone());
            server = Arc::clone(entry.or_insert_with(|| Arc::clone(&server)));
            false
        });
        Some(server)
    }

    /// Replaces the slot map and drops unused servers. Returns whether every slot has a connected server.
    fn update(&self, answer: ClusterView) -> bool {
        let mut owners = vec![None; usize::from(SLOTS)];
        let mut shards: BTreeMap<Address, Shard> = BTreeMap::new();
        for (range, address) in answer.topology.owners {
            let (Some(slots), Some(server)) =
                (owners.get_mut(range.clone()), self.server(&address))
            else {
                continue;
            };
            slots.fill(Some(Arc::clone(&server)));
            let shard = shards.entry(address).or_insert(Shard {
                server,
                slots: 0,
                slot: u16::try_from(*range.start()).ok(),
            });
            shard.slots += slots.len();
        }
        let connected = shards.values().filter(|shard| shard.server.node_state().up);
        let slots: usize = connected.map(|shard| shard.slots).sum();
        let has_new_primary = self.known.borrow().lacks_primary_of(&shards);
        let mut removed = BTreeMap::new();
        self.known.send_modify(|known| {
            let servers = mem::take(&mut known.servers).into_iter();
            (known.servers, removed) = servers.partition(|(address, server)| {
                shards.contains_key(address) | server.is_retained.swap(false, Ordering::Relaxed)
            });
            known.owners = owners;
            known.shards = shards.into_values().collect();
            known.replicas = answer.topology.replicas;
            known.epoch = answer.epoch;
            known.error = None;
        });
        // Dropping the removed servers closes their connections, once no request is using them.
        drop(removed);
        if has_new_primary {
            self.config.report_replacement();
        }
        let is_up = |shard: &Shard| shard.server.node_state().up;
        let needed = self.shards(&self.config.prefix);
        if !needed.is_empty() && needed.iter().all(is_up) {
            self.config.was_used.store(true, Ordering::Relaxed);
        }
        slots == usize::from(SLOTS)
    }
}

impl Drop for Cluster {
    /// Wakes the background refresh task so that it exits.
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

impl SlotMap {
    fn owner(&self, slot: u16) -> Option<Arc<ManagedConnection>> {
        self.owners.get(usize::from(slot))?.clone()
    }

    /// Whether one of these primaries has appeared since this map was read, as after a failover.
    fn lacks_primary_of(&self, shards: &BTreeMap<Address, Shard>) -> bool {
        let is_known = |new: &Shard| {
            let mut known = self.shards.iter();
            known.any(|known| Arc::ptr_eq(&known.server, &new.server))
        };
        !self.shards.is_empty() && !shards.values().all(is_known)
    }
}

/// Keeps the slot map up to date until the `Cluster` is dropped.
async fn refresh_loop(cluster: Weak<Cluster>, changed: Arc<Notify>) {
    let (min, max) = REFRESH_BACKOFF;
    let mut backoff = Backoff::new(min, max);
    let mut logged = RecentReasons::default();
    let mut round = 0_usize;
    while let Some(cluster) = cluster.upgrade() {
        let answer = cluster.query_slots(round).await;
        round = round.wrapping_add(1);
        let is_complete = match answer {
            Ok(answer) => cluster.update(answer),
            Err(error) => {
                if logged.admit(&error.reason) {
                    let cluster = Arc::clone(&cluster.config.name);
                    let reason = Arc::clone(&error.reason);
                    report(move || {
                        log!(warn, target: targets::CLUSTER, %cluster, %reason, "lock cluster does not report its slots");
                    });
                }
                cluster.known.send_modify(|known| known.error = Some(error));
                false
            }
        };
        drop(cluster);
        if is_complete {
            backoff = Backoff::new(min, max);
            let _ = timeout(REFRESH_INTERVAL, changed.notified()).await;
            sleep(min).await;
        } else {
            sleep(backoff.next()).await;
        }
    }
}

#[cfg(test)]
mod tests;
