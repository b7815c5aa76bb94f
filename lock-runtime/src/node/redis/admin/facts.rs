//! What is known about the servers of a node, for a check.

use std::sync::Arc;
use std::time::Duration;

use crate::node::VotingState;
use crate::node::connect_error::ConnectError;

/// A server of a node. Most nodes have one.
#[derive(Clone, Debug)]
pub(crate) struct Diagnosis {
    pub(crate) name: Arc<str>,
    pub(crate) found: ServerFound,
}

#[derive(Clone, Debug)]
pub(crate) enum ServerFound {
    /// The node is embedded in this process.
    Embedded,
    Facts(Box<Facts>),
    Down(ConnectError),
}

/// The answers of a server. An error contains its text.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The median of several.
    pub(crate) round_trip: Duration,
    pub(crate) voting: VotingState,
    pub(crate) security: Security,
    /// How many replicas must confirm a lock.
    pub(crate) needs_replicas: usize,
    pub(crate) info: Result<Info, Arc<str>>,
    pub(crate) appendfsync: Result<String, Arc<str>>,
    /// When it writes snapshots. Empty for never.
    pub(crate) save: Result<String, Arc<str>>,
    pub(crate) missing: Vec<Missing>,
    /// It has records of jobs with `every` or `tick`, as far as is known.
    pub(crate) has_jobs: bool,
    /// Why it refuses writes, if it does.
    pub(crate) refuses_writes: Option<Arc<str>>,
    /// Why it does not report releases, if it does not.
    pub(crate) no_tracking: Option<Arc<str>>,
}

impl Facts {
    /// Whether an operator can use `CONFIG`. A managed service has its own tools for settings and users.
    pub(crate) fn has_config(&self) -> bool {
        self.appendfsync
            .as_ref()
            .err()
            .is_none_or(|reason| reason.starts_with("NOPERM"))
    }

    /// Whether it has enough replicas, as far as this is known.
    pub(crate) fn has_replicas(&self) -> bool {
        let enough = |info: &Info| info.replicas.is_none_or(|has| has >= self.needs_replicas);
        self.info.as_ref().map_or(true, enough)
    }
}

/// How a server is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Security {
    Tls,
    /// Without encryption, on the same machine.
    Local,
    /// Without encryption.
    Plain,
}

/// Something that a command needs, and that is missing on the server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Missing {
    /// An ACL rule, such as `+set` or `~shop:*`.
    Permission(Box<str>),
    /// The command itself.
    Command(Box<str>),
}

impl Missing {
    /// Whether the server cannot grant or release locks without it.
    pub(crate) fn is_vital(&self) -> bool {
        const VITAL: [&str; 6] = ["get", "set", "del", "eval", "evalsha", "wait"];
        match self {
            Self::Command(command) => VITAL.contains(&&**command),
            // The names of fencing tokens begin with a brace.
            Self::Permission(rule) => match rule.strip_prefix('+') {
                Some(command) => VITAL.contains(&command),
                None => rule.starts_with('~') && !rule.starts_with("~{"),
            },
        }
    }
}

/// A part of the answer to `INFO`. A missing field is `None` or empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Info {
    /// `redis` or `valkey`.
    pub(crate) product: String,
    pub(crate) version: String,
    /// The version of Redis that it is compatible with.
    pub(crate) compatible_with: Option<(u32, u32)>,
    pub(crate) replicas: Option<usize>,
    /// The missing fields without which a restart or a promotion can go unnoticed.
    pub(crate) missing_for_restarts: Vec<&'static str>,
    pub(crate) has_aof: Option<bool>,
    /// The files that it could not write the last time.
    pub(crate) disk_errors: Vec<&'static str>,
    pub(crate) maxmemory: Option<u64>,
    pub(crate) used_memory: Option<u64>,
    pub(crate) eviction: String,
    pub(crate) evicted: Option<u64>,
}
