//! A Redis Cluster of real servers. Tests move its slots while they are in use, and make its primaries fail.

use crate::fleet::{MARKER, WAITS, ready};
use crate::server::{Options, RedisServer};
use crate::wait::{DEADLINE, eventually, eventually_blocking};
use lock_runtime::{LockManager, LockManagerBuilder};
use redis::FromRedisValue;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The number of slots of a cluster.
pub const SLOTS: u16 = 16_384;

/// The managers' `node_timeout`. The default is too short for a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a failover may take on a busy machine.
const FAILOVER_DEADLINE: Duration = Duration::from_mins(1);

/// The servers of one cluster: primaries that share the slots, and their replicas.
#[derive(Debug)]
pub struct Cluster {
    servers: Vec<RedisServer>,
}

/// The settings of a cluster. See [`Cluster::options`].
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    primaries: usize,
    without_slots: usize,
    replicas: usize,
    node_timeout: Duration,
    server: Options,
}

/// A step of moving a slot from one server to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The new owner is ready to receive keys.
    Importing,
    /// The old owner redirects requests for keys that it no longer has.
    Migrating,
    /// One more key was moved.
    KeyMoved,
    /// The new owner knows that it has the slot. The old owner may not know yet.
    NewOwnerKnows,
    /// Both servers know the new owner. The other servers will learn it from them.
    Done,
}

/// One line of `CLUSTER NODES`.
struct NodeInfo {
    flags: String,
    slots: Vec<RangeInclusive<u16>>,
}

impl ClusterOptions {
    /// The number of primaries that share the slots. The default is three.
    #[must_use]
    pub fn primaries(mut self, primaries: usize) -> Self {
        self.primaries = primaries;
        self
    }

    /// The number of additional primaries without slots. The default is none.
    #[must_use]
    pub fn without_slots(mut self, servers: usize) -> Self {
        self.without_slots = servers;
        self
    }

    /// The number of replicas of each primary with slots. The default is none.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// Sets how long a server may be unresponsive before the cluster considers it failed. The default is long enough
    /// for a busy machine.
    #[must_use]
    pub fn node_timeout(mut self, node_timeout: Duration) -> Self {
        self.node_timeout = node_timeout;
        self
    }

    /// Changes the settings of all servers.
    #[must_use]
    pub fn server(mut self, set: impl FnOnce(Options) -> Options) -> Self {
        self.server = set(self.server);
        self
    }

    /// Starts the servers, and waits until they are one cluster that serves all slots.
    pub async fn start(self) -> Cluster {
        let with_slots = self.primaries;
        let primaries = with_slots + self.without_slots;
        let count = primaries + with_slots * self.replicas;
        let millis = self.node_timeout.as_millis().to_string();
        let options = self
            .server
            .in_cluster()
            .argument("--cluster-node-timeout", &millis)
            // A factor of 0 lets a replica take over regardless of how long it has been disconnected.
            .argument("--cluster-replica-validity-factor", "0")
            .argument("--repl-diskless-sync-delay", "0")
            .argument("--cluster-allow-replica-migration", "no");
        let cluster = Cluster {
            servers: RedisServer::start_all(vec![options; count]),
        };
        cluster.assign_slots_and_meet(with_slots);
        cluster.settled().await;
        for (index, replica) in cluster.servers[primaries..].iter().enumerate() {
            let primary = &cluster.servers[index % with_slots];
            replica.command::<()>(&["CLUSTER", "REPLICATE", &primary.id()]);
        }
        cluster.settled().await;
        cluster
    }
}

impl Cluster {
    /// Starts a cluster of three primaries.
    pub async fn start() -> Self {
        Self::options().start().await
    }

    /// The settings for a new cluster.
    pub fn options() -> ClusterOptions {
        ClusterOptions {
            primaries: 3,
            without_slots: 0,
            replicas: 0,
            node_timeout: Duration::from_secs(15),
            server: RedisServer::options(),
        }
    }

    /// All servers: first the primaries with slots, then those without slots, then the replicas.
    ///
    /// Replicas are assigned round-robin to the primaries with slots.
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The URL of the cluster. It lists every server.
    pub fn url(&self) -> String {
        let names: Vec<_> = self.servers.iter().map(RedisServer::name).collect();
        let all = self.servers[0].url_through(&names.join(","));
        let separator = if all.contains('?') { '&' } else { '?' };
        format!("{all}{separator}replicas=0").replacen("://", "+cluster://", 1)
    }

    /// A builder with this cluster as its only node, and with a long timeout.
    pub fn builder(&self) -> LockManagerBuilder {
        let builder = LockManager::builder().prefix("").node_timeout(NODE_TIMEOUT);
        builder.node(self.url())
    }

    /// A new manager that is connected to this cluster.
    pub async fn manager(&self) -> LockManager {
        let locks = self.builder().build();
        let locks = locks.expect("the URL of the cluster is valid");
        ready(&locks).await;
        locks
    }

    /// The slot of a key.
    pub fn slot(&self, key: &str) -> u16 {
        let any = self.running().next().expect("a running server");
        any.command_with_retry(&["CLUSTER", "KEYSLOT", key])
    }

    /// The primary that owns the slot.
    #[track_caller]
    pub fn owner(&self, slot: u16) -> &RedisServer {
        let mut owners = self.running().filter(|server| server.owns(slot));
        owners
            .next()
            .unwrap_or_else(|| panic!("no running server owns slot {slot}"))
    }

    /// The primary that owns the slot of the key.
    #[track_caller]
    pub fn owner_of(&self, key: &str) -> &RedisServer {
        self.owner(self.slot(key))
    }

    /// A primary that does not own the slot of the key.
    #[track_caller]
    pub fn another(&self, key: &str) -> &RedisServer {
        let slot = self.slot(key);
        let mut others = self.running();
        others
            .find(|server| server.is_primary() && !server.owns(slot))
            .expect("a primary without this slot")
    }

    /// Returns one key for each running primary with slots, in the order of [`Self::servers`].
    pub fn key_on_each(&self, prefix: &str) -> Vec<String> {
        let primaries = self.running().filter(|server| {
            let info = server.own_info();
            !info.slots.is_empty()
        });
        primaries
            .map(|server| {
                (0..10_000)
                    .map(|number| format!("{prefix}{number}"))
                    .find(|key| server.owns(self.slot(key)))
                    .expect("one of 10,000 keys has a slot of this server")
            })
            .collect()
    }

    /// Moves a slot and its keys as `redis-cli` does, one key at a time. Calls `after` after each step.
    pub async fn reshard(
        &self,
        slot: u16,
        from: &RedisServer,
        to: &RedisServer,
        mut after: impl AsyncFnMut(Step),
    ) {
        let number = slot.to_string();
        let set = |server: &RedisServer, words: &[&str]| {
            let command = [&["CLUSTER", "SETSLOT", &number], words].concat();
            server.command::<()>(&command);
        };
        let (old, new) = (from.id(), to.id());
        set(to, &["IMPORTING", &old]);
        after(Step::Importing).await;
        set(from, &["MIGRATING", &new]);
        after(Step::Migrating).await;
        let (host, port) = ("127.0.0.1", to.port().to_string());
        loop {
            let keys: Vec<String> =
                from.command_with_retry(&["CLUSTER", "GETKEYSINSLOT", &number, "1"]);
            let Some(key) = keys.first() else { break };
            let mut migrate = vec!["MIGRATE", host, &*port, key, "0", "5000"];
            // The waiters key may exist on both servers. Overwrite it, as `redis-cli` does when the values are equal.
            if key.ends_with(":lock-waits") {
                migrate.push("REPLACE");
            }
            // `MIGRATE` does not fail if the key was deleted in the meantime.
            let _: String = from.command(&migrate);
            after(Step::KeyMoved).await;
        }
        set(to, &["NODE", &new]);
        after(Step::NewOwnerKnows).await;
        set(from, &["NODE", &new]);
        after(Step::Done).await;
    }

    /// Makes a replica take over from its running primary. No data is lost.
    pub async fn exchange(&self, slot: u16, replica: &RedisServer) {
        /// How long to wait before requesting the failover again. It covers the time for which a primary pauses writes
        /// while it waits for its replica.
        const FAILOVER_TIMEOUT: Duration = Duration::from_secs(11);
        let old = self.owner(slot);
        let what = "the replica has taken over";
        for _ in 0..5 {
            // Send one request per attempt, because repeating it too early would restart the failover.
            replica.command::<()>(&["CLUSTER", "FAILOVER"]);
            let taken = eventually(FAILOVER_DEADLINE, what, || replica.owns(slot));
            if tokio::time::timeout(FAILOVER_TIMEOUT, taken).await.is_ok() {
                eventually(FAILOVER_DEADLINE, "the old primary is a replica", || {
                    !old.is_primary()
                })
                .await;
                return self.settled().await;
            }
        }
        panic!("{} does not replace {}", replica.name(), old.name());
    }

    /// Waits until a replica has replaced the failed primary `old`, and all running servers report that all slots are
    /// served.
    pub async fn failed_over(&self, slot: u16, old: &RedisServer) {
        eventually(FAILOVER_DEADLINE, "a replica has taken over", || {
            let mut owners = self.running().filter(|server| server.owns(slot));
            owners.any(|server| server.name() != old.name())
        })
        .await;
        self.serving().await;
    }

    /// Waits until all running servers report that all slots are served.
    pub async fn serving(&self) {
        eventually(FAILOVER_DEADLINE, "all slots are served", || {
            self.find_unserved().map_or(Ok(()), Err)
        })
        .await;
    }

    /// Waits until all servers know each other, all slots are served, and each replica's link to its primary is up.
    pub async fn settled(&self) {
        let count = self.servers.len().to_string();
        eventually(FAILOVER_DEADLINE, "the servers are one cluster", || {
            if let Some(reason) = self.find_unserved() {
                return Err(reason);
            }
            for server in &self.servers {
                let known = server.info_field(&["CLUSTER", "INFO"], "cluster_known_nodes");
                if known != count {
                    let name = server.name();
                    return Err(format!("{name} knows {known} of {count} servers"));
                }
                let link = server.info_field(&["INFO", "replication"], "master_link_status");
                if link == "down" {
                    return Err(format!("{} has not copied its primary yet", server.name()));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until no running server has a key that matches the pattern, except the restart guard's records.
    pub async fn assert_no_keys(&self, pattern: &str) {
        let what = format!("no key {pattern:?} on any server");
        eventually(DEADLINE, &what, || {
            let keys = self.running();
            let keys = keys
                .flat_map(|server| server.command_with_retry::<Vec<String>>(&["KEYS", pattern]));
            let keys: Vec<_> = keys.filter(|key| !key.contains(MARKER)).collect();
            if keys.is_empty() {
                Ok(())
            } else {
                Err(keys.join(", "))
            }
        })
        .await;
    }

    /// Counts the locks that have a waiting process.
    pub fn nodes_with_waiters(&self) -> usize {
        let waiter_keys = self
            .running()
            .flat_map(|server| server.command_with_retry::<Vec<String>>(&["KEYS", WAITS]));
        waiter_keys.collect::<BTreeSet<_>>().len()
    }

    /// Waits until no process waits for a lock.
    pub async fn assert_no_waiters(&self) {
        eventually(DEADLINE, "no process waits for a lock", || {
            self.nodes_with_waiters() == 0
        })
        .await;
    }

    /// The servers that are running and not paused.
    pub fn running(&self) -> impl Iterator<Item = &RedisServer> {
        self.servers.iter().filter(|server| server.is_running())
    }

    fn assign_slots_and_meet(&self, with_slots: usize) {
        let first = &self.servers[0];
        for (index, server) in self.servers.iter().enumerate() {
            let epoch = (index + 1).to_string();
            server.command::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);
            if index < with_slots {
                // Servers before 7.0 do not accept a range of slots.
                let share = |index: usize| index * usize::from(SLOTS) / with_slots;
                let slots: Vec<_> = (share(index)..share(index + 1))
                    .map(|slot| slot.to_string())
                    .collect();
                let mut command = vec!["CLUSTER", "ADDSLOTS"];
                command.extend(slots.iter().map(String::as_str));
                server.command::<()>(&command);
            }
        }
        for server in &self.servers[1..] {
            let port = server.port().to_string();
            first.command::<()>(&["CLUSTER", "MEET", "127.0.0.1", &port]);
        }
    }

    /// Describes the first running server that reports an unhealthy cluster or unserved slots, if there is one.
    fn find_unserved(&self) -> Option<String> {
        let all = SLOTS.to_string();
        self.running().find_map(|server| {
            let state = server.info_field(&["CLUSTER", "INFO"], "cluster_state");
            let served = server.info_field(&["CLUSTER", "INFO"], "cluster_slots_ok");
            let is_good = state == "ok" && served == all;
            (!is_good).then(|| format!("{}: {state}, {served} slots", server.name()))
        })
    }
}

impl RedisServer {
    /// Sends a command and retries on failure, because it may time out on a busy machine.
    fn command_with_retry<T: FromRedisValue>(&self, words: &[&str]) -> T {
        eventually_blocking(DEADLINE, &words.join(" "), || self.try_command(words))
    }

    /// The id of the server in its cluster.
    pub fn id(&self) -> String {
        self.command_with_retry(&["CLUSTER", "MYID"])
    }

    /// Whether this server is a primary that owns the slot.
    pub fn owns(&self, slot: u16) -> bool {
        let info = self.own_info();
        info.flags.contains("master") && info.slots.iter().any(|range| range.contains(&slot))
    }

    fn own_info(&self) -> NodeInfo {
        let nodes: String = self.command_with_retry(&["CLUSTER", "NODES"]);
        let info = nodes.lines().map(NodeInfo::read);
        let mut own = info.filter(|info| info.flags.contains("myself"));
        own.next().expect("a server lists itself")
    }

    /// A field of `INFO` or `CLUSTER INFO`, or an empty string if the field is missing.
    pub fn info_field(&self, command: &[&str], name: &str) -> String {
        let info: String = self.command_with_retry(command);
        let mut lines = info.lines().filter_map(|line| line.split_once(':'));
        let found = lines.find(|(field, _)| *field == name);
        found.map_or_else(String::new, |(_, value)| value.trim().to_owned())
    }
}

impl NodeInfo {
    fn read(line: &str) -> Self {
        let mut words = line.split_whitespace();
        let flags = words.nth(2).unwrap_or_default().to_owned();
        // Slots in brackets are being moved.
        let slots = words.skip(5).filter(|slots| !slots.starts_with('['));
        let number = |text: &str| text.parse::<u16>().expect("the number of a slot");
        let slots = slots.map(|slots| match slots.split_once('-') {
            Some((first, last)) => number(first)..=number(last),
            None => number(slots)..=number(slots),
        });
        Self {
            flags,
            slots: slots.collect(),
        }
    }
}
