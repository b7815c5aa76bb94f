//! Finds the Redis replicas that a new process would refuse after a failover.

use std::pin::pin;

use futures_util::future::{Either, join_all, select};
use redis::from_redis_value;
use tokio::time::timeout;

use crate::node::redis::cluster::Topology;
use crate::node::redis::config::Endpoint;
use crate::node::redis::connection::{Address, Connection, NameLookup, Transport};
use crate::node::redis::info::{read_info, replica_addresses};
use crate::node::redis::server::Server;
use crate::node::risks::Hazard;

/// The most replicas of one primary that are read.
const MAX_REPLICAS: usize = 16;

/// Returns the addresses of the replicas that evict keys, and leaves out those that do not respond in time. In a Cluster,
/// `slot` is one of the primary's slots.
pub(super) async fn evicting(primary: &Server, slot: Option<u16>) -> Vec<String> {
    let if_evicting = async |address: Address| {
        let limit = primary.config.connect_timeout();
        let memory = timeout(limit, read_memory(primary, &address)).await;
        let mut hazards = read_info(&memory.ok()??).hazards(false);
        let evicts = hazards.any(|hazard| hazard == Hazard::Evicts);
        evicts.then(|| address.to_string())
    };

    let addresses = addresses(primary, slot).await.unwrap_or_default();
    let found = join_all(addresses.into_iter().take(MAX_REPLICAS).map(if_evicting)).await;
    found.into_iter().flatten().collect()
}

/// Only Sentinel and Cluster direct clients to a replica. Behind any other URL, its address can belong to the provider's
/// own network, so the password must not be sent there.
async fn addresses(primary: &Server, slot: Option<u16>) -> Option<Vec<Address>> {
    match (slot, &primary.config.endpoint) {
        (Some(slot), _) => {
            let slots = primary.send(redis::cmd("CLUSTER").arg("SLOTS")).await;
            Topology::replicas_of(slot, slots.ok()?, &primary.address)
        }
        (None, Endpoint::Sentinels(_)) => {
            let info = primary.send(redis::cmd("INFO").arg("replication")).await;
            let info: String = from_redis_value(info.ok()?).ok()?;
            Some(replica_addresses(&info).collect())
        }
        (None, _) => None,
    }
}

/// Reads `INFO memory` over a connection of its own, with the primary's credentials.
async fn read_memory(primary: &Server, replica: &Address) -> Option<String> {
    let config = &primary.config;
    let login = primary.login().clone();
    let mut commands = redis::pipe();
    if let Some(password) = login.password() {
        commands.cmd("AUTH").arg(login.username()).arg(password);
    }
    commands.cmd("INFO").arg("memory");

    let (limit, mut lookup) = (config.connect_timeout(), NameLookup::default());
    let transport = Transport::connect(replica, config.tls.as_ref(), &mut lookup, limit).await;
    let (connection, driver) = Connection::new(transport.ok()?, config.timeouts(limit), |_, _| {});
    match select(pin!(connection.send_all(&commands)), driver).await {
        Either::Left((answers, _)) => from_redis_value(answers.ok()?.pop()?).ok(),
        Either::Right(_) => None,
    }
}
