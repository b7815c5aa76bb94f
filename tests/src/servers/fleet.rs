//! The nodes of one quorum, and checks that cover all of them.

mod fault;

pub use fault::NodeFault;

use crate::proxy::Proxy;
use crate::server::{Options, RedisServer};
use crate::wait::{Answer, DEADLINE, eventually, eventually_async};
use lock_runtime::{LockManager, LockManagerBuilder};
use std::time::{Duration, Instant};

/// The key in which a server stores that its vote counts. It stays when all locks are gone.
pub const MARKER: &str = "lock-runtime:votes";

/// The pattern of the keys that exist while processes wait for a lock.
pub const WAITS: &str = "*:lock-waits";

/// The incarnation in which the server's vote counts. This is the `run_id` of the server.
///
/// If the server was promoted, a colon and the time of the promotion follow.
pub fn voting_incarnation(server: &RedisServer) -> Option<String> {
    let value = server.get(MARKER)?;
    let incarnation = value.split('/').next()?;
    Some(incarnation.to_owned())
}

/// Whether the key belongs to the server's own state and not to a lock.
pub fn is_server_key(key: &str) -> bool {
    key.contains(MARKER)
}

/// How long a node may take to answer. The default is too short for a busy machine, and most tests are not about slow
/// nodes.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for tests in which no call waits for a silent node.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// A builder without nodes. Its long timeout keeps a busy machine from looking like an outage.
pub fn patient_builder() -> LockManagerBuilder {
    LockManager::builder().node_timeout(PATIENT_TIMEOUT)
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
        let builder = LockManager::builder().node_timeout(NODE_TIMEOUT);
        self.urls()
            .into_iter()
            .fold(builder, LockManagerBuilder::node)
    }

    /// A new manager with all nodes. It stands for one replica of a service.
    pub fn manager(&self) -> LockManager {
        self.builder()
            .build()
            .expect("the fleet's nodes are a good configuration")
    }

    /// A connected manager with a long timeout, so that it does not take a busy machine for an outage.
    pub async fn patient_manager(&self) -> LockManager {
        let locks = self.builder().node_timeout(PATIENT_TIMEOUT).build();
        let locks = locks.expect("the fleet's nodes are a good configuration");
        ready(&locks).await;
        locks
    }

    /// A manager that is connected to nodes that have been used before.
    pub async fn ready_manager(&self) -> LockManager {
        self.bootstrap().await;
        let locks = self.manager();
        ready(&locks).await;
        locks
    }

    /// The time from a release until a waiter in another manager has the lock, in the fastest tenth of these rounds. A
    /// busy machine delays some rounds. A waiter that is not woken is slow in all of them.
    pub async fn quick_wake(
        &self,
        holder: &LockManager,
        waiter: &LockManager,
        rounds: usize,
    ) -> Duration {
        let mut delays = Vec::with_capacity(rounds);
        for round in 0..rounds {
            let key = format!("k{round}");
            let request = |locks: &LockManager| locks.lock(&*key).ttl(4 * DEADLINE);
            let held = request(holder).acquire().await.expect("free");
            let waiting = tokio::spawn(request(waiter).wait(DEADLINE).acquire());
            eventually(DEADLINE, "the waiter is registered", || {
                self.nodes_with_waiters() == 1
            })
            .await;
            let released = Instant::now();
            held.release().await.expect("released");
            let lease = waiting.await.expect("no panic").expect("released");
            delays.push(released.elapsed());
            lease.release().await.expect("released");
            self.assert_no_waiters().await;
        }
        delays.sort_unstable();
        delays[rounds / 10]
    }

    /// Uses the nodes for the first time, so that their votes count. Later managers then work even if some nodes are
    /// down.
    ///
    /// The first manager of a new deployment has to reach all nodes. So all nodes must be running, and later managers
    /// must not use a prefix.
    pub async fn bootstrap(&self) {
        let direct = self.servers.iter().map(RedisServer::url);
        let manager = direct.fold(patient_builder(), LockManagerBuilder::node);
        let manager = manager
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

    /// Waits until no running node has a key that matches the glob pattern, except [`MARKER`]. Otherwise, it fails
    /// and lists the keys.
    #[track_caller]
    pub fn assert_no_keys(&self, pattern: &str) -> impl Future<Output = ()> {
        self.assert_no_keys_within(DEADLINE, pattern)
    }

    /// Like [`Self::assert_no_keys`], with a deadline. Use it if the keys must disappear in time.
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

    /// Fails if a running node has a key that never expires.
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

    /// The number of running nodes that have a key of a process that waits for a lock.
    pub fn nodes_with_waiters(&self) -> usize {
        let up = self.servers.iter().filter(|server| server.is_running());
        up.filter(|server| !server.keys(WAITS).is_empty()).count()
    }

    /// Waits until no process waits for a lock. The key of a caller that has given up stays for a second.
    #[track_caller]
    pub fn assert_no_waiters(&self) -> impl Future<Output = ()> {
        eventually(DEADLINE, "no process waits for a lock", || {
            self.nodes_with_waiters() == 0
        })
    }

    /// Describes some of the keys of each running node.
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
            // Each line takes three commands, and a wait may find thousands of keys at each check.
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

/// A condition that holds if the list is empty.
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

/// Waits until a majority of the manager's nodes answers. It tries again if a node was slow once.
#[track_caller]
pub fn ready(manager: &LockManager) -> impl Future<Output = ()> {
    eventually_async(DEADLINE, "the nodes answer", || manager.ready())
}

/// Waits for a lock and releases it again. Fails if one of the two fails.
pub async fn cycle(manager: &LockManager, key: &str, ttl: Duration) {
    let lease = manager.lock(key).ttl(ttl).wait(DEADLINE).acquire().await;
    let lease = lease.unwrap_or_else(|error| panic!("{key}: {error}"));
    let released = lease.release().await;
    released.unwrap_or_else(|error| panic!("{key}: {error}"));
}
