//! Findings about the settings and servers that a service refuses, each with the exact setting that accepts them.

use std::sync::Arc;

use super::{Deployment, Findings};
use crate::admin::check::finding::{FindingKind as Kind, Severity};
use crate::node::redis::admin::facts::{Facts, ServerFound};
use crate::node::redis::info::read_info;
use crate::node::risks::Risk;
use crate::util::fmt::Visible;

const REFUSED: (Severity, Kind) = (Severity::Problem, Kind::NotAccepted);

impl Findings {
    pub(super) fn check_refusals(&mut self, deployment: &Deployment) {
        let settings = &deployment.risks;
        let mut found = Vec::new();
        if settings.lacks_prefix {
            found.push((None, Risk::NoPrefix, false));
        }
        for (node, facts) in servers(deployment) {
            let info = facts.info.clone().unwrap_or_else(|_| read_info(""));
            let risks = info.risks(!self.is_single);
            found.extend(risks.map(|risk| (Some(node), risk, info.hides_policy())));
        }
        found.retain(|(_, risk, _)| !settings.accepted.contains(*risk));
        found.dedup();

        let replicas: Vec<_> = servers(deployment)
            .flat_map(|(node, facts)| facts.evicting_replicas.iter().map(move |it| (node, it)))
            .filter(|_| !settings.accepted.contains(Risk::Eviction))
            .collect();

        let risks = found.iter().map(|(_, risk, _)| *risk);
        let risks = risks.chain(replicas.first().map(|_| Risk::Eviction));
        let accept = format!(
            "accept that with {}",
            settings.accepted.with(risks).setting()
        );
        for (node, risk, hides_policy) in found {
            let (summary, impact, fix) = match risk {
                Risk::NoPrefix => (
                    "the prefix is unset or empty",
                    "a service does not start, unless its code sets the prefix",
                    "if the service has a prefix, set LOCK_PREFIX here too. If it has run without one, it must stay without one, so",
                ),
                Risk::NewPrefix => continue,
                Risk::Eviction if hides_policy => (
                    "it is refused, because its eviction policy cannot be read",
                    "a new process does not use it",
                    "permit +info, or confirm that maxmemory-policy is noeviction and",
                ),
                Risk::Eviction => (
                    "it is refused, because it evicts keys",
                    "a new process does not use it",
                    "set maxmemory-policy noeviction, or",
                ),
                Risk::Restarts => (
                    "it is refused, because its restarts cannot be detected",
                    "a new process does not use it",
                    "permit +info, or",
                ),
            };
            self.add(node, REFUSED, summary, impact, format!("{fix} {accept}"));
        }
        for (node, replica) in replicas {
            self.add(
                Some(node),
                REFUSED,
                format!("its replica {} evicts keys", Visible(replica)),
                "after a failover, a new process does not use it",
                format!("set maxmemory-policy noeviction on that replica, or {accept}"),
            );
        }

        if settings.lacks_replicas {
            let counts =
                servers(deployment).filter_map(|(_, facts)| facts.info.as_ref().ok()?.replicas);
            let fix = match counts.min() {
                Some(0) => "add replicas=0 to its URL, because a primary has no replica".to_owned(),
                Some(count) => format!(
                    "add replicas={count} to its URL, or accept two holders after a failover with replicas=0"
                ),
                None => "add replicas= to its URL, with the number of replicas of each primary"
                    .to_owned(),
            };
            let summary = "the URL of a Sentinel group or a Cluster lacks replicas=";
            self.add(None, REFUSED, summary, "a service does not start", fix);
        }
    }
}

/// Returns each reachable server, with the name of its node.
fn servers(deployment: &Deployment) -> impl Iterator<Item = (&Arc<str>, &Facts)> {
    deployment.nodes.iter().flat_map(|node| {
        node.servers
            .iter()
            .filter_map(|server| match &server.found {
                ServerFound::Facts(facts) => Some((&node.node, &**facts)),
                ServerFound::Embedded | ServerFound::Down(_) => None,
            })
    })
}
