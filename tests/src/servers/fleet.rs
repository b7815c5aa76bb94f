//! The nodes of one quorum, and checks that cover all of them.

mod fault;

pub use fault::NodeFault;

use crate::proxy::Proxy;
use crate::server::{Options, RedisServer};
use crate::version::acquire_command;
use crate::wait::{Answer, DEADLINE, eventually, eventually_async};
use lock_runtime::{LockManager, LockManagerBuilder};
use std::time::Duration;

/// The key of a server's voting record, in which the restart guard notes that the server may vote. It remains after all
/// locks are gone.
pub const MARKER: &str = "lock-runtime:votes";

/// The pattern of the keys that exist while processes wait for a lock.
pub const WAITS: &str = "*:lock-waits";

/// Returns the incarnation in the server's voting record: the `run_id` of the current server process, or of an earlier
/// one if the record has not been updated since a restart.
///
/// For a promoted server, a colon and a replication id follow.
pub fn voting_incarnation(server: &RedisServer) -> Option<String> {
    let value = server.get(MARKER)?;
    let incarnation = value.split('/').next()?;
    Some(incarnation.to_owned())
}

/// Whether the key is one of the restart guard's records, with or without a key prefix.
pub fn is_server_key(key: &str) -> bool {
    key.contains(MARKER)
}

/// The managers' `node_timeout`. The default is too short for a busy machine, and most tests are not about slow nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// A longer `node_timeout`, for tests in which no call has to wait for an unresponsive node.
const LONG_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// A builder without nodes. Its long timeout keeps a busy machine from looking like an outage.
pub fn patient_builder() -> LockManagerBuilder {
    LockManager::builder()
        .prefix("")
        .node_timeout(LONG_NODE_TIMEOUT)
}

/// Several servers, with or without proxies in front of them.
#[derive(Debug)]
pub struct Fleet {
    servers: Vec<RedisServer>,
    proxies: Vec<Proxy>,
}

impl Fleet {
    /// Starts this many servers. They do not save data.
    pub fn start(nodes: usize) -> Self {
        Self::of((0..nodes).map(|_| RedisServer::options()))
    }

    /// Starts servers with these settings.
    pub fn of(options: impl IntoIterator<Item = Options>) -> Self {
        Self {
            servers: RedisServer::start_all(options),
            proxies: Vec::new(),
        }
    }

    /// Puts a proxy in front of every node. From now on, URLs and names are those of the proxies.
    #[must_use]
    pub fn behind_proxies(mut self) -> Self {
        self.proxies = self.servers.iter().map(Proxy::start).collect();
        self
    }

    /// The servers, in the order of the nodes.
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The proxies, in the order of the nodes. Empty without [`Self::behind_proxies`].
    pub fn proxies(&self) -> &[Proxy] {
        &self.proxies
    }

    /// The URLs of all nodes, for the builder of a manager.
    pub fn urls(&self) -> Vec<String> {
        if self.proxies.is_empty() {
            self.servers.iter().map(RedisServer::url).collect()
        } else {
            self.proxies.iter().map(Proxy::url).collect()
        }
    }

    /// The value of `LOCK_NODES`.
    pub fn lock_nodes(&self) -> String {
        self.urls().join(",")
    }

    /// A builder with all nodes, in the order of [`Self::urls`], and with a longer timeout than usual.
    pub fn builder(&self) -> LockManagerBuilder {
        let builder = LockManager::builder().prefix("").node_timeout(NODE_TIMEOUT);
        self.urls()
            .into_iter()
            .fold(builder, LockManagerBuilder::node)
    }

    /// Builds a manager for all nodes, which represents one replica of a service.
    pub fn manager(&self) -> LockManager {
        self.builder()
            .build()
            .expect("the fleet's nodes are a good configuration")
    }

    /// Builds a manager and waits until it is ready. Its long timeout keeps a busy machine from looking like an outage.
    pub async fn patient_manager(&self) -> LockManager {
        let locks = self.builder().node_timeout(LONG_NODE_TIMEOUT).build();
        let locks = locks.expect("the fleet's nodes are a good configuration");
        ready(&locks).await;
        locks
    }

    /// Bootstraps the nodes, builds a manager, and waits until it is ready.
    pub async fn ready_manager(&self) -> LockManager {
        self.bootstrap().await;
        let locks = self.manager();
        ready(&locks).await;
        locks
    }

    /// Asserts that changes to a lock's key notify a waiting call, and that the call gets the lock after its release.
    /// The fleet needs at least three nodes.
    ///
    /// This counts commands, so it does not depend on the machine's speed. Each failed attempt ends with one `PTTL`.
    /// An attempt after a notification stops at the first node that reports a holder, whereas a poll asks all nodes.
    pub async fn assert_waiter_is_notified(&self, holder: &LockManager, waiter: &LockManager) {
        const NOTIFICATIONS: u64 = 20;
        let request = |locks: &LockManager| locks.lock("k").ttl(4 * DEADLINE).wait(4 * DEADLINE);
        let held = request(holder).acquire().await.expect("free");
        eventually(DEADLINE, "all nodes have the lock", || {
            self.nodes_with("k") == self.servers.len()
        })
        .await;
        for server in &self.servers {
            server.reset_command_stats();
        }
        let waiting = tokio::spawn(request(waiter).acquire());
        eventually(2 * DEADLINE, "notifications cause attempts", || {
            for server in &self.servers {
                server.command::<()>(&["PEXPIRE", "k", "60000"]);
            }
            let attempts: u64 = self.sorted_command_counts("pttl").iter().sum();
            let polls = self.sorted_command_counts(acquire_command())[self.servers.len() / 2];
            if attempts >= polls + NOTIFICATIONS {
                Ok(())
            } else {
                Err(format!("{polls} of {attempts} attempts were polls"))
            }
        })
        .await;
        held.release().await.expect("released");
        let lease = waiting.await.expect("no panic").expect("acquired");
        lease.release().await.expect("released");
        self.assert_no_waiters().await;
    }

    /// Returns how often each node has executed a command, in ascending order.
    fn sorted_command_counts(&self, command: &str) -> Vec<u64> {
        let stats = self.servers.iter().map(RedisServer::command_stats);
        let mut counts: Vec<_> = stats
            .map(|stats| stats.get(command).copied().unwrap_or(0))
            .collect();
        counts.sort_unstable();
        counts
    }

    /// Uses the nodes for the first time, so that their votes count. Later managers then work even if a minority of the
    /// nodes is down.
    ///
    /// All nodes must be running, because the first manager of a new deployment has to reach all of them. Later
    /// managers benefit only if they use no key prefix.
    pub async fn bootstrap(&self) {
        let direct = self.servers.iter().map(RedisServer::url);
        let manager = direct.fold(patient_builder(), LockManagerBuilder::node);
        let manager = manager
            .accept("eviction,restarts")
            .build()
            .expect("the fleet's nodes are a good configuration");
        let request = manager.lock("bootstrap").ttl(DEADLINE).wait(DEADLINE);
        let lease = request.acquire().await.expect("all nodes answer");
        lease.release().await.expect("all nodes answer");
        eventually(DEADLINE, "the votes of all nodes count", || {
            self.servers.len() == 1 || self.nodes_with(MARKER) == self.servers.len()
        })
        .await;
    }

    /// The value of a key on each node. It is `None` if the node does not have the key, is down or is paused.
    pub fn values(&self, key: &str) -> Vec<Option<String>> {
        let value = |server: &RedisServer| {
            if server.is_running() {
                server.get(key)
            } else {
                None
            }
        };
        self.servers.iter().map(value).collect()
    }

    /// The number of nodes that have the key.
    pub fn nodes_with(&self, key: &str) -> usize {
        self.values(key).iter().flatten().count()
    }

    /// Waits until no running node has a key that matches the glob pattern, except the restart guard's records. On
    /// timeout, panics and lists remaining keys.
    #[track_caller]
    pub fn assert_no_keys(&self, pattern: &str) -> impl Future<Output = ()> {
        self.assert_no_keys_within(DEADLINE, pattern)
    }

    /// Like [`Self::assert_no_keys`], but waits for at most `deadline` instead of `DEADLINE`.
    #[track_caller]
    pub fn assert_no_keys_within(
        &self,
        deadline: Duration,
        pattern: &str,
    ) -> impl Future<Output = ()> {
        let what = format!("no key {pattern:?} on any node");
        eventually(deadline, &what, move || {
            let unexpected = |server: &RedisServer| {
                let mut keys = server.keys(pattern);
                keys.retain(|key| !is_server_key(key));
                keys
            };
            UnexpectedKeys(self.describe_keys(unexpected))
        })
    }

    /// Panics if a running node has a key that never expires.
    #[track_caller]
    pub fn assert_no_key_without_ttl(&self) {
        let forever = self.describe_keys(|server| {
            server
                .keys("*")
                .into_iter()
                .filter(|key| server.pttl(key) == -1)
                .collect()
        });
        assert!(
            forever.is_empty(),
            "keys without an expiry: {}",
            forever.join("; ")
        );
    }

    /// Counts the running nodes on which a process is registered as waiting for a lock.
    pub fn nodes_with_waiters(&self) -> usize {
        let up = self.servers.iter().filter(|server| server.is_running());
        up.filter(|server| !server.keys(WAITS).is_empty()).count()
    }

    /// Waits until no process is registered as waiting for a lock. A registration can outlive its caller by a second.
    #[track_caller]
    pub fn assert_no_waiters(&self) -> impl Future<Output = ()> {
        eventually(DEADLINE, "no process waits for a lock", || {
            self.nodes_with_waiters() == 0
        })
    }

    /// Describes up to ten of the keys that `keys` selects on each running node, with their values and TTLs.
    fn describe_keys(&self, keys: impl Fn(&RedisServer) -> Vec<String>) -> Vec<String> {
        let describe = |server: &RedisServer| {
            let node = server.name();
            let line = |key: String| {
                // A key may have any type, and may have expired since it was listed.
                let kind: String = server.command(&["TYPE", &key]);
                let value = if kind == "string" {
                    server.get(&key).unwrap_or_default()
                } else {
                    kind
                };
                format!("{node}: {key} = {value}, {} ms to live", server.pttl(&key))
            };
            // Limit the output, because each key takes up to three commands and each poll may find thousands of keys.
            let some = keys(server).into_iter().take(10);
            some.map(line).collect::<Vec<_>>()
        };
        self.servers
            .iter()
            .filter(|server| server.is_running())
            .flat_map(describe)
            .collect()
    }
}

/// Descriptions of keys that should not exist. As a condition for [`eventually`], it holds when the list is empty.
struct UnexpectedKeys(Vec<String>);

impl Answer for UnexpectedKeys {
    type Value = ();

    fn answer(self) -> Result<(), String> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(self.0.join("; "))
        }
    }
}

/// Waits until a majority of the manager's nodes can vote, retrying in case a node is briefly slow.
#[track_caller]
pub fn ready(manager: &LockManager) -> impl Future<Output = ()> {
    eventually_async(DEADLINE, "the nodes answer", || manager.ready())
}

/// Acquires a lock, waiting if necessary, and releases it. Panics if either step fails.
pub async fn cycle(manager: &LockManager, key: &str, ttl: Duration) {
    let lease = manager.lock(key).ttl(ttl).wait(DEADLINE).acquire().await;
    let lease = lease.unwrap_or_else(|error| panic!("{key}: {error}"));
    let released = lease.release().await;
    released.unwrap_or_else(|error| panic!("{key}: {error}"));
}
