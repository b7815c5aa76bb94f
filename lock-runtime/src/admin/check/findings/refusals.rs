//! Findings about the settings and servers that a service refuses, each with the exact setting that accepts them.

use std::sync::Arc;

use super::{Deployment, Findings};
use crate::admin::check::finding::{FindingKind as Kind, Severity};
use crate::node::redis::admin::facts::{Facts, ServerFound};
use crate::node::redis::info::read_info;
use crate::node::risks::{Hazard, Risk};
use crate::util::fmt::Visible;

const REFUSED: (Severity, Kind) = (Severity::Problem, Kind::NotAccepted);

impl Findings {
    pub(super) fn check_refusals(&mut self, deployment: &Deployment) {
        let settings = &deployment.risks;
        let mut found = Vec::new();
        for (node, facts) in servers(deployment) {
            let info = facts.info.clone().unwrap_or_else(|_| read_info(""));
            found.extend(info.hazards(!self.is_single).map(|hazard| (node, hazard)));
        }
        found.retain(|(_, hazard)| !settings.accepted.contains(hazard.risk()));
        found.dedup();
        let lacks_prefix = settings.lacks_prefix && !settings.accepted.contains(Risk::NoPrefix);

        let replicas: Vec<_> = servers(deployment)
            .flat_map(|(node, facts)| facts.evicting_replicas.iter().map(move |it| (node, it)))
            .filter(|_| !settings.accepted.contains(Risk::Eviction))
            .collect();

        let risks = found.iter().map(|(_, hazard)| hazard.risk());
        let risks = risks.chain(replicas.first().map(|_| Risk::Eviction));
        let risks = risks.chain(lacks_prefix.then_some(Risk::NoPrefix));
        let setting = settings.accepted.with(risks).setting();
        let accept = Hazard::acceptance(&[], &setting);
        if lacks_prefix {
            self.add(
                None,
                REFUSED,
                "the prefix is unset or empty",
                "a service does not start, unless its code sets the prefix",
                format!("if the service has a prefix, set LOCK_PREFIX here too. If it has run without one, it must stay without one, so {accept}"),
            );
        }
        for (node, hazard) in found {
            let [cause, _, remedy] = hazard.texts();
            let summary = format!("it is refused, because {cause}");
            let fix = format!("{remedy}, or {}", Hazard::acceptance(&[hazard], &setting));
            self.add(
                Some(node),
                REFUSED,
                summary,
                "a new process does not use it",
                fix,
            );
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
