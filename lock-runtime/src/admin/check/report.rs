//! The report of a check, for people and for programs.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::finding::{DownCause, Finding, Severity};
use super::findings::{Deployment, findings, lacks};
use crate::node::VotingState;
use crate::node::redis::admin::facts::{Diagnosis, Facts, Missing, ServerFound};
use crate::util::fmt::Table;

const NO_PERMISSION: &str = "no permission";

/// The result of a [check](crate::LockManager::check).
///
/// Print it for a table of the servers and all findings, the worst first. The text can change in any release. Programs
/// use [`FindingKind`](crate::FindingKind).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The servers of all nodes.
    pub servers: Vec<ServerReport>,
    /// All findings, the worst first.
    pub findings: Vec<Finding>,
    nodes: usize,
    voting: usize,
    needed: usize,
}

/// One server of a node. Most nodes have one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerReport {
    /// The node that the server belongs to, as in errors.
    pub node: Arc<str>,
    /// The server. If the node has only one, it has the name of the node.
    pub server: Arc<str>,
    /// Its state.
    pub state: ServerState,
    /// Why it cannot be used.
    pub cause: Option<DownCause>,
    /// The median of five `PING`s. `None` if it did not answer or is embedded.
    pub round_trip: Option<Duration>,
    /// Its name and version, such as `redis 7.0.15`. `None` if it is unknown.
    pub version: Option<Arc<str>>,
    /// The number of its replicas. `None` if it is unknown.
    pub replicas: Option<usize>,
}

/// The state of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerState {
    /// Its vote counts.
    Votes,
    /// It restarted recently or is new. Its vote counts after this time.
    Abstains(Duration),
    /// It answers, but refuses writes.
    RefusesWrites,
    /// It answers, but has too few replicas.
    LacksReplicas,
    /// It answers, but its user lacks permissions that every lock needs.
    LacksPermission,
    /// It answers, but does not know a command that every lock needs.
    LacksCommands,
    /// It answers, but its vote must not count, because it is a replica or the server of another node.
    Refused,
    /// It cannot be reached or used.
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

    /// Whether there is no [`Problem`](Severity::Problem). A check cannot see if all services use the same nodes,
    /// `max_ttl` and prefix.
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
                }
            }
        }
        report
    }

    fn role(&self) -> String {
        match self.replicas {
            None => "-".to_owned(),
            Some(0) => "primary".to_owned(),
            Some(1) => "primary, 1 replica".to_owned(),
            Some(replicas) => format!("primary, {replicas} replicas"),
        }
    }

    /// Its state in a word. A server that runs, but refuses this client, is not called down.
    fn state_word(&self) -> String {
        match self.cause {
            Some(DownCause::Login | DownCause::Certificate | DownCause::ClientCertificate) => {
                "refused".to_owned()
            }
            Some(DownCause::NotPermitted) => NO_PERMISSION.to_owned(),
            _ => self.state.to_string(),
        }
    }

    fn cells(&self) -> [String; 5] {
        // The name of a server in a cluster contains the name of the node.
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
            self.state_word(),
            round_trip.unwrap_or_else(unknown),
            version.unwrap_or_else(unknown),
            self.role(),
        ]
    }
}

impl ServerState {
    /// A state that needs a repair comes before one that ends by itself.
    fn of(facts: &Facts) -> Self {
        match (lacks(facts), &facts.voting, &facts.refuses_writes) {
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
        let mut table = Table::headed(["node", "state", "round trip", "version", "role"]);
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
