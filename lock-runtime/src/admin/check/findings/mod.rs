//! Derives findings from the facts collected about a deployment. This module does no I/O and reads no clock.

mod down;
mod refusals;
mod server;
mod storage;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::finding::{Finding, FindingKind as Kind, Severity};
use crate::node::VotingState;
use crate::node::redis::admin::facts::{Diagnosis, Facts, Missing, ServerFound};
use crate::node::risks::RiskSettings;

/// The input to a check: each node's diagnosis, and the manager's settings.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) nodes: Vec<DiagnosedNode>,
    pub(super) needed: usize,
    pub(super) node_timeout: Duration,
    pub(super) max_ttl: Duration,
    pub(super) risks: RiskSettings,
}

impl Deployment {
    /// Returns whether all nodes are new, in which case their votes count from the first lock onwards.
    fn is_new(&self) -> bool {
        self.nodes.iter().all(DiagnosedNode::is_new)
    }

    /// Returns whether any server is known to have been used by jobs or by `remember`.
    fn has_jobs(&self) -> bool {
        let mut servers = self.nodes.iter().flat_map(|node| &node.servers);
        servers.any(|server| matches!(&server.found, ServerFound::Facts(facts) if facts.has_jobs))
    }

    /// Returns how many nodes would grant a free lock.
    pub(super) fn voting(&self) -> usize {
        let is_new = self.is_new();
        let votes = |node: &&DiagnosedNode| {
            if is_new {
                node.can_vote()
            } else {
                node.votes()
            }
        };
        self.nodes.iter().filter(votes).count()
    }
}

#[derive(Clone, Debug)]
pub(super) struct DiagnosedNode {
    pub(super) node: Arc<str>,
    pub(super) servers: Vec<Diagnosis>,
}

impl DiagnosedNode {
    /// Returns whether this node would grant a free lock now.
    pub(super) fn votes(&self) -> bool {
        let has_vote = |facts: &Facts| facts.voting == VotingState::Votes;
        self.can_vote() && self.all_servers(true, has_vote)
    }

    /// Returns whether this node votes now, or will once the restart guard admits it.
    fn can_vote(&self) -> bool {
        self.all_servers(true, |facts| {
            missing_requirement(facts).is_none()
                && facts.refuses_writes.is_none()
                && facts.has_replicas()
        })
    }

    fn is_new(&self) -> bool {
        self.all_servers(false, |facts| {
            matches!(facts.voting, VotingState::Abstains { new: Some(_), .. })
        })
    }

    fn all_servers(&self, if_embedded: bool, matches: impl Fn(&Facts) -> bool) -> bool {
        let matches = |server: &Diagnosis| match &server.found {
            ServerFound::Embedded => if_embedded,
            ServerFound::Facts(facts) => matches(facts),
            ServerFound::Down(_) => false,
        };
        !self.servers.is_empty() && self.servers.iter().all(matches)
    }
}

/// Returns the first missing command or permission that the server needs to grant or release locks.
pub(super) fn missing_requirement(facts: &Facts) -> Option<&Missing> {
    facts.missing.iter().find(|missing| missing.is_vital())
}

/// The number of round trips that should fit into `node_timeout`. With fewer, a short delay looks like an outage.
const MIN_ROUND_TRIPS_PER_TIMEOUT: u32 = 4;

/// The recommended minimum ratio of `max_ttl` to `node_timeout`. Below it, one slow response uses up much of a lease.
const MIN_TIMEOUTS_PER_TTL: u32 = 10;

/// The `max_ttl` above which the check points out how long a restarted node is excluded from the quorum.
const LONG_MAX_TTL: Duration = Duration::from_mins(10);

/// Returns all findings for the deployment, most severe first.
pub(super) fn findings(deployment: &Deployment) -> Vec<Finding> {
    let mut findings = Findings {
        all: Vec::new(),
        is_single: deployment.nodes.len() == 1,
        no_vote_severity: Severity::Warning,
        all_are_new: deployment.is_new(),
        has_jobs: deployment.has_jobs(),
    };
    findings.check_refusals(deployment);
    findings.check_quorum(deployment);
    for node in &deployment.nodes {
        for server in &node.servers {
            let name = match &*node.servers {
                [_] => &node.node,
                _ => &server.name,
            };
            match &server.found {
                ServerFound::Embedded if deployment.risks.has_no_redis => findings.add(
                    None,
                    (Severity::Note, Kind::Embedded),
                    "there is no Redis, so only the database excludes other processes",
                    "a function returns NotConfigured and does not run, unless it has once_per, or a transaction with redis = optional",
                    "use Redis servers if you need other functions",
                ),
                ServerFound::Embedded => findings.add(
                    Some(name),
                    (Severity::Warning, Kind::Embedded),
                    "it is an embedded node in this process",
                    "other processes do not see its locks",
                    "use Redis servers if several processes share the locks",
                ),
                ServerFound::Down(error) => findings.add_down(name, error),
                ServerFound::Facts(facts) => findings.check_server(deployment, name, facts),
            }
        }
    }
    if !deployment.risks.has_no_redis {
        findings.check_settings(deployment);
    }
    findings
        .all
        .sort_by_key(|finding| Reverse(finding.severity));
    findings.all
}

const FIX_NODE_COUNT: &str = "use three nodes (one may fail) or five (two may fail)";

struct Findings {
    all: Vec<Finding>,
    /// Whether the deployment has only one node.
    is_single: bool,
    /// The severity for a node that cannot vote: a warning while a quorum remains, and a problem otherwise. Some
    /// causes, such as a replica configured as a node, are a problem either way.
    no_vote_severity: Severity,
    all_are_new: bool,
    has_jobs: bool,
}

impl Findings {
    /// Adds a finding for `node`, or for the whole deployment if `node` is `None`. Identical findings for several nodes
    /// are merged.
    fn add(
        &mut self,
        node: Option<&Arc<str>>,
        (severity, kind): (Severity, Kind),
        summary: impl Into<String>,
        impact: impl Into<String>,
        fix: impl Into<String>,
    ) {
        let mut finding = Finding {
            severity,
            kind,
            nodes: Vec::new(),
            summary: summary.into(),
            impact: impact.into(),
            fix: fix.into(),
        };
        let is_same = |known: &&mut Finding| {
            let known = &**known;
            !known.nodes.is_empty()
                && (known.severity, known.kind) == (severity, kind)
                && (&known.summary, &known.fix) == (&finding.summary, &finding.fix)
        };
        match (node, self.all.iter_mut().find(is_same)) {
            (Some(node), Some(known)) => known.nodes.push(Arc::clone(node)),
            (node, _) => {
                finding.nodes.extend(node.map(Arc::clone));
                self.all.push(finding);
            }
        }
    }

    fn check_quorum(&mut self, deployment: &Deployment) {
        let voting = deployment.voting();
        let needed = deployment.needed;
        if voting < needed {
            self.no_vote_severity = Severity::Problem;
            self.add(
                None,
                (Severity::Problem, Kind::NoQuorum),
                format!("available votes: {voting}, required: {needed}"),
                "no lock can be acquired: guarded functions return NoQuorum and do not run, unless they have redis = optional",
                "follow the fixes for the nodes below",
            );
        } else if self.all_are_new {
            self.add(
                None,
                (Severity::Note, Kind::NewDeployment),
                "all nodes are new, and none has voted yet",
                "the first client has to reach all nodes, or it waits for max_ttl. If the nodes were in use before, they have lost all \
                 locks, and a held lock can be granted again",
                "if they are really new, do nothing: they vote from the first lock on. If they were in use, stop all services for \
                 max_ttl",
            );
        }
    }

    fn check_settings(&mut self, deployment: &Deployment) {
        let Deployment {
            node_timeout,
            max_ttl,
            ..
        } = *deployment;
        match deployment.nodes.len() {
            1 => self.add(
                None,
                (Severity::Note, Kind::OneNode),
                "there is only one node",
                "while it is down, no lock can be acquired; if it loses its data, a held lock can be granted again",
                FIX_NODE_COUNT,
            ),
            nodes if nodes.is_multiple_of(2) => {
                let (impact, fix) = if nodes == 2 {
                    let impact = "if either node fails, no lock can be acquired: this is worse than one node";
                    (impact, FIX_NODE_COUNT)
                } else {
                    let impact = "one fewer node would tolerate as many failures, and votes can split evenly";
                    (impact, "add or remove one node, as the runbook describes")
                };
                self.add(
                    None,
                    (Severity::Warning, Kind::EvenNodes),
                    format!("there are {nodes} nodes, an even number"),
                    impact,
                    fix,
                );
            }
            _ => {}
        }
        if max_ttl < node_timeout.saturating_mul(MIN_TIMEOUTS_PER_TTL) {
            self.add(
                None,
                (Severity::Warning, Kind::ShortMaxTtl),
                format!("max_ttl is only {max_ttl:?}, and node_timeout is {node_timeout:?}"),
                "one slow node uses up much of a lease",
                "raise max_ttl to many times node_timeout, as the runbook describes",
            );
        }
        if max_ttl > LONG_MAX_TTL && !self.is_single {
            self.add(
                None,
                (Severity::Note, Kind::LongMaxTtl),
                format!("max_ttl is {max_ttl:?}"),
                "after a restart, a node has no vote for this long",
                "lower max_ttl, as the runbook describes: a lease is renewed while its holder lives",
            );
        }
    }
}

#[cfg(test)]
mod tests;
