//! The facts that `check` collects about a node's servers.

use std::sync::Arc;
use std::time::Duration;

use crate::node::VotingState;
use crate::node::connect_error::ConnectError;
use crate::node::redis::keys;

pub(crate) use crate::node::redis::info::Info;

/// The result of examining one server. Only a Cluster node can have more than one.
#[derive(Clone, Debug)]
pub(crate) struct Diagnosis {
    pub(crate) name: Arc<str>,
    pub(crate) found: ServerFound,
}

#[derive(Clone, Debug)]
pub(crate) enum ServerFound {
    /// An in-memory node, which has no server to examine.
    Embedded,
    Facts(Box<Facts>),
    Down(ConnectError),
}

/// The state and settings of a reachable server. A `Result` field holds the error message if its query failed.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The median round-trip time of several `PING`s.
    pub(crate) round_trip: Duration,
    pub(crate) voting: VotingState,
    pub(crate) security: Security,
    /// How many replicas must confirm a lock.
    pub(crate) needs_replicas: usize,
    /// The addresses of the replicas that evict keys, as far as they can be reached.
    pub(crate) evicting_replicas: Vec<String>,
    pub(crate) info: Result<Info, Arc<str>>,
    pub(crate) appendfsync: Result<String, Arc<str>>,
    /// The snapshot schedule from the `save` setting. Empty if snapshots are disabled.
    pub(crate) save: Result<String, Arc<str>>,
    pub(crate) missing: Vec<Missing>,
    /// Whether the script cache shows that jobs or `remember` have used the server.
    pub(crate) has_jobs: bool,
    /// The server's error message, if it rejects writes.
    pub(crate) refuses_writes: Option<Arc<str>>,
    /// The reason why release notifications (`CLIENT TRACKING`) could not be enabled, if any.
    pub(crate) no_tracking: Option<Arc<str>>,
}

impl Facts {
    /// Returns whether the `CONFIG` command exists for operators, even if our user may not run it. A managed service
    /// has its own tools for settings and users instead.
    pub(crate) fn has_config(&self) -> bool {
        self.appendfsync
            .as_ref()
            .err()
            .is_none_or(|reason| reason.starts_with("NOPERM"))
    }

    /// Returns whether the server has the required number of responsive replicas, or `true` if the number is unknown.
    pub(crate) fn has_replicas(&self) -> bool {
        let enough = |info: &Info| info.replicas.is_none_or(|has| has >= self.needs_replicas);
        self.info.as_ref().map_or(true, enough)
    }
}

/// How the connection to a server is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Security {
    Tls,
    /// Unencrypted, but the server and all hosts in the URL use loopback addresses or a Unix socket.
    Local,
    /// Unencrypted over the network.
    Plain,
}

/// A permission or command that the library uses but the server does not provide.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Missing {
    /// An ACL rule, such as `+set` or `~shop:*`.
    Permission(Box<str>),
    /// A command that the server does not recognize.
    Command(Box<str>),
}

impl Missing {
    /// Returns whether this command or permission is required to acquire and release locks.
    pub(crate) fn is_vital(&self) -> bool {
        const VITAL: [&str; 6] = ["get", "set", "del", "eval", "evalsha", "wait"];
        match self {
            Self::Command(command) => VITAL.contains(&&**command),
            Self::Permission(rule) => match rule.strip_prefix('+') {
                Some(command) => VITAL.contains(&command),
                // A plain lock needs no auxiliary keys, whose pattern opens a hash tag without closing it. A complete
                // hash tag is part of the prefix, so that pattern covers the locks too.
                None if rule.starts_with("~{") => keys::tag(rule).is_some(),
                None => rule.starts_with('~'),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_pattern_of_locks_is_vital_with_or_without_a_hash_tag() {
        let is_vital = |rule: &str| Missing::Permission(rule.into()).is_vital();
        for rule in ["~shop:*", "~{shop}:*", "~shop:{eu}*"] {
            assert!(is_vital(rule), "{rule}");
        }
        assert!(!is_vital("~{shop:*"));
    }
}
