//! Redis nodes with simulated latency, and connections that can fail.

use std::time::Duration;

use lock_benches::distance::delayed;
use lock_benches::servers::{self, first_ranked};
use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::{Fleet, Mode, Proxy, ready};

/// The delay of each response from a healthy server.
pub(super) const LATENCY: Duration = Duration::from_micros(500);

pub(super) struct Network {
    pub(super) replicas: Vec<LockManager>,
    /// All replicas reach the first node through this proxy.
    pub(super) first_node: Proxy,
    /// An account whose key ranks the first node highest.
    pub(super) account: i64,
    fleet: Fleet,
}

impl Network {
    pub(super) async fn start(nodes: usize, replicas: usize, latency: Duration) -> Self {
        let fleet = servers::start(nodes).await;
        let servers = fleet.servers().iter();
        let mut urls: Vec<_> = servers
            .map(|server| delayed(server.address(), latency))
            .collect();
        let first_node = proxy(&fleet, &mut urls[0]);
        let account = (0..1000).find(|&account| first_ranked(&key(account), &urls) == 0);
        let mut managers = Vec::new();
        for _ in 0..replicas {
            managers.push(connect(&urls).await);
        }
        Self {
            replicas: managers,
            first_node,
            account: account.expect("no key ranks the first node highest"),
            fleet,
        }
    }

    pub(super) fn key(&self) -> String {
        key(self.account)
    }

    /// Starts a proxy in front of the server at `url`, and points `url` at the proxy.
    pub(super) fn intercept(&self, url: &mut String) -> Proxy {
        proxy(&self.fleet, url)
    }
}

fn key(account: i64) -> String {
    format!("account:{account}")
}

fn proxy(fleet: &Fleet, url: &mut String) -> Proxy {
    let address = url.split(['/', '@']).find_map(|part| part.parse().ok());
    let address = address.expect("the URL has no IP address and port");
    let proxy = Proxy::start(&fleet.servers()[0]);
    proxy.forward_to(address);
    *url = url.replace(&address.to_string(), &proxy.name());
    proxy
}

pub(super) async fn connect(urls: &[String]) -> LockManager {
    let builder = urls
        .iter()
        .map(String::as_str)
        .fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
    let locks = builder.build().expect("the settings are invalid");
    ready(&locks).await;
    locks
}

/// Delays all responses.
pub(super) const fn late(millis: u64) -> Mode {
    Mode::Delay {
        requests: Duration::ZERO,
        answers: Duration::from_millis(millis),
    }
}
