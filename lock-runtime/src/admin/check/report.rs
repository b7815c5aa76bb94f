//! The report that a deployment check returns, and its text format.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::finding::{DownCause, Finding, Severity};
use super::findings::{Deployment, findings, missing_requirement};
use crate::node::VotingState;
use crate::node::redis::admin::facts::{Diagnosis, Facts, Missing, ServerFound};
use crate::util::fmt::Table;

const NO_PERMISSION: &str = "no permission";

/// The result of a [check](crate::LockManager::check).
///
/// It displays as a table of servers followed by the findings, most severe first. That format can change in any
/// release, so programs should match on [`FindingKind`](crate::admin::FindingKind).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The servers of all nodes.
    pub servers: Vec<ServerReport>,
    /// All findings, most severe first.
    pub findings: Vec<Finding>,
    nodes: usize,
    voting: usize,
    needed: usize,
}

/// The check's result for one server. Most nodes consist of a single server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerReport {
    /// The name of the server's node, as it appears in errors.
    pub node: Arc<str>,
    /// The server's name, which equals the node's name except in a Redis Cluster.
    pub server: Arc<str>,
    /// The server's state.
    pub state: ServerState,
    /// Why the server cannot be used.
    pub cause: Option<DownCause>,
    /// The median round-trip time of five `PING`s. `None` if the server is unreachable, unusable or in memory.
    pub round_trip: Option<Duration>,
    /// The product and version, such as `redis 7.0.15`, if known.
    pub version: Option<Arc<str>>,
    /// The number of Redis replicas, if known.
    pub replicas: Option<usize>,
    is_active_replica: bool,
}

/// The state of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerState {
    /// The server's vote counts.
    Votes,
    /// The server is new, or was recently restarted or promoted. Its vote counts after this duration.
    Abstains(Duration),
    /// The server responds but rejects writes.
    RefusesWrites,
    /// The server responds but has too few replicas.
    LacksReplicas,
    /// The server responds, but the Redis user lacks permissions that every lock requires.
    LacksPermission,
    /// The server responds but lacks a command that every lock requires.
    LacksCommands,
    /// The server responds, but its vote must not count because it also belongs to another node or is the wrong kind of
    /// server for its URL, such as a replica or a sentinel, or because it is [unsafe](DownCause::Unsafe).
    Refused,
    /// The server is unreachable or unusable.
    Down,
}

impl Report {
    pub(super) fn new(deployment: &Deployment) -> Self {
        let nodes = deployment.nodes.iter();
        let servers = nodes.clone().flat_map(|node| {
            let servers = node.servers.iter();
            servers.map(|server| ServerReport::new(&node.node, server))
        });
        Self {
            servers: servers.collect(),
            findings: findings(deployment),
            nodes: nodes.len(),
            voting: deployment.voting(),
            needed: deployment.needed,
        }
    }

    /// Returns whether no finding is a [`Problem`](Severity::Problem).
    ///
    /// A check cannot verify that all services use the same nodes, `max_ttl` and prefix.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        !self
            .findings
            .iter()
            .any(|finding| finding.severity == Severity::Problem)
    }

    fn count(&self, severity: Severity) -> usize {
        let all = self.findings.iter();
        all.filter(|finding| finding.severity == severity).count()
    }
}

impl ServerReport {
    fn new(node: &Arc<str>, server: &Diagnosis) -> Self {
        let mut report = Self {
            node: Arc::clone(node),
            server: Arc::clone(&server.name),
            state: ServerState::Votes,
            cause: None,
            round_trip: None,
            version: None,
            replicas: None,
            is_active_replica: false,
        };
        match &server.found {
            ServerFound::Embedded => report.version = Some("embedded".into()),
            ServerFound::Down(error) => {
                report.state = if error.cause.is_wrong_server() {
                    ServerState::Refused
                } else {
                    ServerState::Down
                };
                report.cause = Some(error.cause);
            }
            ServerFound::Facts(facts) => {
                report.state = ServerState::of(facts);
                report.round_trip = Some(facts.round_trip);
                if let Ok(info) = &facts.info {
                    report.version = (!info.version.is_empty())
                        .then(|| format!("{} {}", info.product, info.version).into());
                    report.replicas = info.replicas;
                    report.is_active_replica = info.is_active_replica;
                }
            }
        }
        report
    }

    fn role(&self) -> String {
        match self.replicas {
            _ if self.is_active_replica => "active replica".to_owned(),
            None => "-".to_owned(),
            Some(0) => "primary".to_owned(),
            Some(1) => "primary, 1 replica".to_owned(),
            Some(replicas) => format!("primary, {replicas} replicas"),
        }
    }

    /// Returns the text for the table's state column. A running server that rejects this client's credentials is not
    /// shown as "down", and neither is one with a certificate or permission problem.
    fn state_label(&self) -> String {
        match self.cause {
            Some(DownCause::Login | DownCause::Certificate | DownCause::ClientCertificate) => {
                "refused".to_owned()
            }
            Some(DownCause::NotPermitted) => NO_PERMISSION.to_owned(),
            _ => self.state.to_string(),
        }
    }

    fn cells(&self) -> [String; 5] {
        // Avoid repeating the node's name if the server's name already contains it, as in a cluster.
        let name = if self.server.contains(&*self.node) {
            self.server.to_string()
        } else {
            format!("{} {}", self.node, self.server)
        };
        let round_trip = self.round_trip.map(|took| format!("{took:.2?}"));
        let version = self.version.as_deref().map(str::to_owned);
        let unknown = || "-".to_owned();
        [
            name,
            self.state_label(),
            round_trip.unwrap_or_else(unknown),
            version.unwrap_or_else(unknown),
            self.role(),
        ]
    }
}

impl ServerState {
    /// Derives the state of a server that responds. A missing permission or command needs a repair, so it takes
    /// precedence over the wait after a restart, which ends by itself.
    fn of(facts: &Facts) -> Self {
        match (
            missing_requirement(facts),
            &facts.voting,
            &facts.refuses_writes,
        ) {
            (Some(Missing::Permission(_)), ..) => Self::LacksPermission,
            (Some(Missing::Command(_)), ..) => Self::LacksCommands,
            (None, VotingState::Abstains { remaining, .. }, _) => Self::Abstains(*remaining),
            (None, VotingState::Votes, Some(_)) => Self::RefusesWrites,
            (None, VotingState::Votes, None) if !facts.has_replicas() => Self::LacksReplicas,
            (None, VotingState::Votes, None) => Self::Votes,
        }
    }
}

impl fmt::Display for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Votes => f.write_str("votes"),
            Self::Abstains(remaining) => {
                let seconds = remaining.as_millis().div_ceil(1000);
                write!(f, "no vote for {seconds} s")
            }
            Self::RefusesWrites => f.write_str("takes no writes"),
            Self::LacksReplicas => f.write_str("lacks replicas"),
            Self::LacksPermission => f.write_str(NO_PERMISSION),
            Self::LacksCommands => f.write_str("lacks commands"),
            Self::Refused => f.write_str("refused"),
            Self::Down => f.write_str("down"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::with_header(["node", "state", "round trip", "version", "role"]);
        for server in &self.servers {
            table.push(server.cells());
        }
        let counts = [Severity::Problem, Severity::Warning, Severity::Note].map(|severity| {
            let count = self.count(severity);
            let plural = if count == 1 { "" } else { "s" };
            format!("{count} {severity}{plural}")
        });
        let Self {
            nodes,
            voting,
            needed,
            ..
        } = self;
        let of_nodes = if *nodes == 1 {
            "node votes"
        } else {
            "nodes vote"
        };
        writeln!(
            f,
            "{table}\n{voting} of {nodes} {of_nodes} (required: {needed}). {}.",
            counts.join(", ")
        )?;
        for finding in &self.findings {
            writeln!(f, "\n{finding}")?;
        }
        Ok(())
    }
}
