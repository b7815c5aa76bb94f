//! Servers, and the clients of all contenders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_benches::clients::{Client, Contender};
use lock_benches::contention::{Contention, contend};
use lock_benches::cycles::{Load, cycles};
use lock_benches::exclusion::Detector;
use lock_benches::machine::{load, machine, redis_version};
use lock_benches::servers::{self, CommandCounter, delete_keys, leftover_keys};
use lock_tests::Fleet;

use lock_benches::distance::delayed;

pub(crate) const NODES: usize = 5;

pub(crate) struct Setup {
    pub(crate) fleet: Fleet,
    /// The addresses for new clients. A proxy can replace a server here.
    pub(crate) urls: Vec<String>,
    clients: BTreeMap<Contender, Arc<dyn Client>>,
    counters: BTreeMap<Contender, CommandCounter>,
}

impl Setup {
    pub(crate) async fn start(nodes: usize) -> Self {
        let fleet = servers::start(nodes).await;
        Self {
            urls: fleet.urls(),
            fleet,
            clients: BTreeMap::new(),
            counters: BTreeMap::new(),
        }
    }

    /// Servers whose answers are late by this time.
    pub(crate) async fn far_away(nodes: usize, delay: Duration) -> Self {
        let mut setup = Self::start(nodes).await;
        let servers = setup.fleet.servers().iter();
        setup.urls = servers
            .map(|server| delayed(server.address(), delay))
            .collect();
        setup
    }

    pub(crate) fn description(&self) -> String {
        format!(
            "{}; {NODES} Redis {} servers without persistence on this machine; rustc {}; {}; load average at the start: {}",
            machine(),
            redis_version(&self.fleet.servers()[0]),
            rustc_version(),
            ["redis", "rslock", "redlock", "distributed-lock-redis"]
                .map(locked_versions)
                .join(", "),
            load(),
        )
    }

    /// Returns the client of a contender. Connects it first if necessary.
    pub(crate) async fn client(&mut self, contender: Contender) -> Arc<dyn Client> {
        if let Some(client) = self.clients.get(&contender) {
            return Arc::clone(client);
        }
        let client = contender.connect(&self.urls).await;
        self.warm_up(&client).await;
        self.clients.insert(contender, Arc::clone(&client));
        client
    }

    /// Uses a client for a moment, because the first calls are slower.
    pub(crate) async fn warm_up(&self, client: &Arc<dyn Client>) {
        let load = Load {
            tasks: 1,
            time: Duration::from_millis(100),
        };
        cycles(client, &self.fleet, "warm-up", load).await;
        self.clean_up(client).await;
    }

    /// Returns a counter for the commands of a contender.
    ///
    /// To find out which commands it sends, two of its clients compete for a lock.
    pub(crate) async fn counter(&mut self, contender: Contender) -> CommandCounter {
        if let Some(counter) = self.counters.get(&contender) {
            return counter.clone();
        }
        let client = self.client(contender).await;
        let other = contender.connect(&self.urls).await;
        let contention = Contention {
            tasks: 4,
            hold_time: Duration::ZERO,
            time: Duration::from_millis(200),
        };
        let counter = CommandCounter::learn(&self.fleet, async {
            let detector = Detector::for_process();
            tokio::join!(
                contend(&client, "commands", contention, &detector),
                contend(&other, "commands", contention, &detector)
            );
            let attempts = (0..64).map(|_| client.try_acquire("commands-once".to_owned()));
            for held in join_all(attempts).await.into_iter().flatten().flatten() {
                drop(held.release().await);
            }
            other.finish().await;
            client.finish().await;
        })
        .await;
        self.clean_up(&client).await;
        self.counters.insert(contender, counter.clone());
        counter
    }

    /// Ends the turn of a contender, and deletes all keys. Returns how many keys it left on the server with the most
    /// keys, after releases that were still on their way have arrived.
    pub(crate) async fn clean_up(&self, client: &Arc<dyn Client>) -> usize {
        client.finish().await;
        let leftover = leftover_keys(&self.fleet).await;
        delete_keys(&self.fleet);
        leftover
    }
}

/// Returns all versions of a package in `Cargo.lock`, because `redlock` uses an older `redis`.
fn locked_versions(name: &str) -> String {
    let lock_file = include_str!("../../../Cargo.lock");
    let package = format!("name = \"{name}\"\nversion = \"");
    let found = lock_file.split(&package).skip(1);
    let versions: Vec<&str> = found.filter_map(|rest| rest.split('"').next()).collect();
    format!("{name} {}", versions.join(" and "))
}

fn rustc_version() -> String {
    let output = std::process::Command::new("rustc")
        .arg("--version")
        .output();
    let version = output.ok().and_then(|output| {
        let text = String::from_utf8(output.stdout).ok()?;
        text.split(' ').nth(1).map(str::to_owned)
    });
    version.unwrap_or_else(|| "?".to_owned())
}
