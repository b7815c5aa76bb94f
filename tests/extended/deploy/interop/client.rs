//! Lock clients in Python and JavaScript, each in its own process.

use lock_tests::processes::{Peer, node, python};
use lock_tests::{Fleet, RedisServer};
use std::path::Path;
use std::time::Duration;

/// The lock that all clients use. Pottery puts `redlock:` before every key.
pub(crate) const KEY: &str = "redlock:shared";

/// A library that uses the same keys and values for its locks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Library {
    /// Python's `redis`, which locks on one node.
    RedisPy,
    /// Python's `pottery`.
    Pottery,
    /// `redlock` of npm with `ioredis`, in the version that is installed by default.
    Redlock,
    /// Version 5 of `redlock`.
    Redlock5,
}

impl Library {
    pub(crate) fn nodes(self) -> usize {
        match self {
            Self::RedisPy => 1,
            Self::Pottery | Self::Redlock | Self::Redlock5 => 5,
        }
    }

    /// Pottery continues as soon as most nodes have answered. A slow node can then execute the acquire after the
    /// release, and keeps the key until it expires.
    pub(crate) fn may_leave_keys(self) -> bool {
        matches!(self, Self::Pottery)
    }

    /// Starts a process that is connected to every node.
    pub(crate) async fn start(self, fleet: &Fleet) -> Client {
        let (mut command, script, name) = match self {
            Self::RedisPy => (python(&["redis"]), "client.py", "redis"),
            Self::Pottery => (python(&["redis", "pottery"]), "client.py", "pottery"),
            Self::Redlock => (node(), "client.js", "redlock"),
            Self::Redlock5 => (node(), "client.js", "redlock-5"),
        };
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("interop");
        let ports = fleet.servers().iter().map(RedisServer::port);
        command
            .arg(scripts.join(script))
            .arg(name)
            .args(ports.map(|port| port.to_string()));
        let mut process = Peer::start(command);
        process.expect("ready").await;
        Client(process)
    }
}

/// A process that runs `tests/interop/client.py` or `client.js`.
pub(crate) struct Client(Peer);

impl Client {
    /// Tries once. Returns whether the client got the lock.
    pub(crate) async fn acquire(&mut self, ttl: Duration) -> bool {
        self.0
            .write_line(&format!("acquire {KEY} {}", ttl.as_millis()));
        match self.0.line().await.as_str() {
            "acquired" => true,
            "busy" => false,
            other => panic!("unexpected answer to `acquire`: {other}"),
        }
    }

    /// Returns whether the client still had the lock.
    pub(crate) async fn release(&mut self) -> bool {
        self.0.write_line("release");
        match self.0.line().await.as_str() {
            "released" => true,
            "not ours" => false,
            other => panic!("unexpected answer to `release`: {other}"),
        }
    }

    pub(crate) fn kill(mut self) {
        self.0.kill();
    }

    /// Starts the same loop as [`crate::deploy::interop::counters`] has for this library.
    pub(crate) fn start_counting(&mut self, ttl: Duration, file: &Path, index: usize) {
        let (ttl, file) = (ttl.as_millis(), file.display());
        self.0
            .write_line(&format!("count {KEY} {ttl} {file} {index}"));
    }

    /// Waits for the end of the loop, and returns how often the client has incremented its counter.
    pub(crate) async fn increments(&mut self) -> u64 {
        let line = self.0.line().await;
        let words: Vec<_> = line.split(' ').collect();
        match words[..] {
            ["counted", increments, "refused", refused] => {
                eprintln!("the lock was busy {refused} times");
                increments.parse().expect("a number")
            }
            _ => panic!("unexpected answer to `count`: {line}"),
        }
    }

    /// Ends the process, and checks that it succeeded.
    pub(crate) async fn end(mut self) {
        self.0.close_input();
        let (status, lines) = self.0.finish().await;
        assert!(status.success() && lines.is_empty(), "{status}: {lines:?}");
    }
}
