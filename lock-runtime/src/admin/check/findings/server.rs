//! Findings for a server that responds.

use std::sync::Arc;
use std::time::Duration;

use super::down::{FIX_DISK, FIX_MEMORY, fix};
use super::{Deployment, DiagnosedNode, Findings, MIN_ROUND_TRIPS_PER_TIMEOUT};
use crate::admin::check::finding::{DownCause, FindingKind as Kind, Severity};
use crate::node::VotingState;
use crate::node::redis::admin::facts::{Facts, Info, Missing, Security};

/// The oldest Redis version that the library is tested with, as (major, minor).
const MIN_VERSION: (u32, u32) = (6, 2);

const FIX_UNCHECKED: &str = "look this up in the settings of the server or its service";

const IMPACT_UNCACHED_SCRIPTS: &str =
    "locks work, but each request contains the text of its script";

const IMPACT_POLLING: &str =
    "waiting processes have to poll for the lock, and a busy process can keep the others waiting";

impl Findings {
    pub(super) fn check_server(&mut self, deployment: &Deployment, node: &Arc<str>, facts: &Facts) {
        if let VotingState::Abstains { remaining, new } = &facts.voting
            && !self.all_are_new
        {
            let seconds = remaining.as_millis().div_ceil(1000);
            let until_then = if self.no_vote_severity == Severity::Problem {
                "no lock can be acquired"
            } else {
                "fewer of the other nodes may fail"
            };
            self.add(
                Some(node),
                (self.no_vote_severity, Kind::RecentlyRestarted),
                format!("it restarted recently, and its vote counts again in {seconds}s"),
                format!("it may have forgotten a held lock; until its vote counts, {until_then}"),
                if new.is_some() && !deployment.nodes.iter().any(DiagnosedNode::votes) {
                    "wait, and do not restart another node. If this deployment is new, start all nodes: then their votes count at \
                     once"
                } else {
                    "wait, and do not restart another node before its vote counts"
                },
            );
        }
        match &facts.info {
            Ok(info) => {
                self.check_version(node, info);
                self.check_replicas(node, info, facts.needs_replicas);
                self.check_info_fields(node, info);
                self.check_memory(node, info, facts);
                self.check_disk(node, info, facts);
            }
            Err(reason) => self.add_not_checked(
                node,
                facts,
                if self.is_single { Severity::Warning } else { Severity::Problem },
                ("version, role, uptime, memory and disk (INFO)", "+info", reason),
                "after a restart its vote counts at once, and it may be a replica, or the same server as another node",
            ),
        }
        if let Err(reason) = facts.appendfsync.as_ref().and(facts.save.as_ref()) {
            let settings = "how it writes to disk (CONFIG GET)";
            self.add_not_checked(
                node,
                facts,
                Severity::Note,
                (settings, "+config|get", reason),
                "this check does not find problems there",
            );
        }
        if let Some(reason) = &facts.refuses_writes {
            self.add(
                Some(node),
                (self.no_vote_severity, Kind::RefusesWrites),
                format!("it refuses writes: {reason}"),
                self.impact_without_grants(),
                match reason.split(' ').next().unwrap_or_default() {
                    "LOADING" => fix(DownCause::Loading),
                    "OOM" => FIX_MEMORY,
                    "MISCONF" => FIX_DISK,
                    "NOREPLICAS" => "connect more replicas, or lower min-replicas-to-write",
                    _ => "read its log",
                },
            );
        }
        self.check_permissions(node, facts);
        self.check_connection(deployment.node_timeout, node, facts);
    }

    fn impact_without_grants(&self) -> &'static str {
        if self.is_single {
            "no lock can be acquired"
        } else {
            "it grants no lock, so fewer of the other nodes may fail"
        }
    }

    fn add_not_checked(
        &mut self,
        node: &Arc<str>,
        facts: &Facts,
        severity: Severity,
        (what, rule, reason): (&str, &str, &Arc<str>),
        impact: &str,
    ) {
        self.add(
            Some(node),
            (severity, Kind::NotChecked),
            format!("the check could not read {what}: {reason}"),
            impact,
            if reason.starts_with("NOPERM") {
                acl_advice(facts, rule)
            } else {
                FIX_UNCHECKED.to_owned()
            },
        );
    }

    fn check_info_fields(&mut self, node: &Arc<str>, info: &Info) {
        if !self.is_single && !info.missing_for_restarts.is_empty() {
            self.add(
                Some(node),
                (Severity::Problem, Kind::RestartsNotDetected),
                format!("its INFO lacks {}", info.missing_for_restarts.join(", ")),
                "after a restart or a failover, its vote can count at once, so a held lock can be granted again",
                "use a server that reports these fields, such as Redis or Valkey, and no proxy that removes them",
            );
        }
        let fields = [
            ("maxmemory", info.maxmemory.is_none()),
            ("maxmemory_policy", info.eviction.is_empty()),
            ("used_memory", info.used_memory.is_none()),
            ("aof_enabled", info.has_aof.is_none()),
            ("connected_slaves", info.replicas.is_none()),
        ];
        let unknown: Vec<_> = fields
            .into_iter()
            .filter_map(|(name, is_unknown)| is_unknown.then_some(name))
            .collect();
        if !unknown.is_empty() {
            self.add(
                Some(node),
                (Severity::Warning, Kind::NotChecked),
                format!("its INFO lacks {}", unknown.join(", ")),
                "this check does not find every setting that can delete or lose a held lock",
                FIX_UNCHECKED,
            );
        }
    }

    fn check_version(&mut self, node: &Arc<str>, info: &Info) {
        if info
            .compatible_with
            .is_some_and(|version| version < MIN_VERSION)
        {
            self.add(
                Some(node),
                (Severity::Problem, Kind::OldVersion),
                format!("its version is {}", info.version),
                "locks were not tested with this version",
                "upgrade it to Redis 6.2 or later",
            );
        }
    }

    fn check_replicas(&mut self, node: &Arc<str>, info: &Info, needed: usize) {
        if info.is_active_replica {
            self.add(
                Some(node),
                (Severity::Problem, Kind::ReplicasNotAsked),
                "it is an active replica, so another server accepts writes to the same keys",
                "both sides can grant the same lock, even without a failure",
                "use a server without active replication, or three independent ones",
            );
            return;
        }
        let replicas = |count| match count {
            1 => "1 replica".to_owned(),
            _ => format!("{count} replicas"),
        };
        let Some(has) = info.replicas else { return };
        let ask_all = format!("write replicas={has} in its URL, or use three nodes");
        if has < needed {
            self.add(
                Some(node),
                (self.no_vote_severity, Kind::TooFewReplicas),
                format!(
                    "it has {}, but each lock must be confirmed by {needed}",
                    replicas(has)
                ),
                self.impact_without_grants(),
                "repair its replicas; lower replicas= in its URL only for one that is gone for good",
            );
        } else if self.is_single && has == needed && needed > 0 {
            self.add(
                Some(node),
                (Severity::Note, Kind::NoSpareReplica),
                format!("it has no spare replica: each lock must be confirmed by {}", replicas(has)),
                "if the primary or a replica fails, no lock can be acquired until there is another replica",
                "use three nodes if locks must stay available: a spare replica would make a failover unsafe",
            );
        } else if self.is_single && needed == 0 && has > 0 {
            self.add(
                Some(node),
                (Severity::Warning, Kind::ReplicasNotAsked),
                format!("it has {}, but none has to confirm a lock", replicas(has)),
                "after a failover, the new primary may not know a held lock, and can grant it again",
                ask_all,
            );
        } else if self.is_single && has > needed {
            self.add(
                Some(node),
                (Severity::Warning, Kind::SomeReplicasNotAsked),
                format!("it has {}, but only {needed} must confirm a lock", replicas(has)),
                "during a failover, the old primary still grants locks with its other replicas, and the new primary grants them again",
                ask_all,
            );
        }
    }

    fn check_permissions(&mut self, node: &Arc<str>, facts: &Facts) {
        let missing = &facts.missing;
        let severity = if missing.iter().any(Missing::is_vital) {
            Severity::Problem
        } else {
            Severity::Warning
        };
        let (mut rules, mut commands) = (Vec::new(), Vec::new());
        for missing in missing {
            match missing {
                Missing::Permission(rule) => rules.push(&**rule),
                Missing::Command(command) => commands.push(&**command),
            }
        }
        if !rules.is_empty() {
            self.add(
                Some(node),
                (severity, Kind::NotPermitted),
                format!("its user lacks permissions: {}", rules.join(", ")),
                impact_of_missing(&rules),
                permission_advice(facts, &rules),
            );
        }
        if !commands.is_empty() {
            self.add(
                Some(node),
                (severity, Kind::UnknownCommands),
                format!("it does not know these commands: {}", commands.join(", ")),
                if commands == ["script|load"] { IMPACT_UNCACHED_SCRIPTS } else if commands.iter().all(|name| ["script|load", "client|caching"].contains(name)) { IMPACT_POLLING } else { "requests that need them fail on this node" },
                if facts.has_config() {
                    "remove rename-command for them from redis.conf, and restrict users with ACL rules instead"
                } else {
                    "use a server or a service that has them"
                },
            );
        }
    }

    fn check_connection(&mut self, node_timeout: Duration, node: &Arc<str>, facts: &Facts) {
        let is_already_reported = |missing: &Missing| {
            let (Missing::Permission(name) | Missing::Command(name)) = missing;
            // A missing `client|caching` already has a finding. But `facts.missing` never lists `client|tracking`, so a
            // failure of that command still has to be reported here.
            name.ends_with("client|caching")
                && !facts
                    .no_tracking
                    .as_ref()
                    .is_some_and(|reason| reason.contains("client|tracking"))
        };
        if let Some(reason) = &facts.no_tracking
            && !facts.missing.iter().any(is_already_reported)
        {
            let fix = if reason.starts_with("NOPERM") {
                &acl_advice(facts, "+client|tracking +client|caching")
            } else {
                "use a server that supports RESP3 and CLIENT TRACKING, and no proxy that does not"
            };
            self.add(
                Some(node),
                (Severity::Warning, Kind::NoTracking),
                format!("it does not report releases: {reason}"),
                IMPACT_POLLING,
                fix,
            );
        }
        if facts.security == Security::Plain {
            self.add(
                Some(node),
                (Severity::Note, Kind::PlainText),
                "the connection to it is not encrypted",
                "anyone on the network path can read the password, and can take or release locks",
                "use rediss:// and a server with a certificate, or a private network",
            );
        }
        let round_trip = facts.round_trip;
        if round_trip.saturating_mul(MIN_ROUND_TRIPS_PER_TIMEOUT) > node_timeout {
            self.add(
                Some(node),
                (Severity::Warning, Kind::TightTimeout),
                format!(
                    "a round trip takes {round_trip:.1?}, and node_timeout is only {node_timeout:?}"
                ),
                "an answer that is slightly late counts as an outage",
                "raise node_timeout to many round trips, or use a closer node",
            );
        }
    }
}

/// Describes the most serious consequence of the missing ACL rules.
fn impact_of_missing(rules: &[&str]) -> &'static str {
    let is_vital = |rule: &&str| Missing::Permission((*rule).into()).is_vital();
    if rules.iter().any(is_vital) {
        "it grants no locks, or locks that cannot be renewed or released"
    } else if rules.iter().any(|rule| rule.starts_with('~')) {
        "it grants no locks with a fencing token, so jobs, leader election and remember fail; \
         permits fail too, and waiting processes are not served in order"
    } else if rules.contains(&"+time") {
        "a job can run for a tick in the future, if the clock of its process is wrong"
    } else if rules.contains(&"+pexpire") {
        "after hold_at_least, the lock stays busy until it expires"
    } else if rules == ["+script|load"] {
        IMPACT_UNCACHED_SCRIPTS
    } else {
        IMPACT_POLLING
    }
}

fn acl_advice(facts: &Facts, rules: &str) -> String {
    if facts.has_config() {
        format!("run ACL SETUSER <user> {rules} on the node")
    } else {
        format!("give the user {rules} in the settings of the server or its service")
    }
}

/// Returns the advice for missing ACL rules. If a key pattern is missing, the advice is to verify the prefix first,
/// because the check may have used the wrong one.
fn permission_advice(facts: &Facts, rules: &[&str]) -> String {
    let permit = acl_advice(facts, &rules.join(" "));
    if !rules.iter().any(|rule| rule.starts_with('~')) {
        return permit;
    }
    let caveat = if rules.contains(&"~*") {
        ", which gives this user access to every key"
    } else {
        ""
    };
    format!(
        "check with the prefix of the service (LockManagerBuilder::prefix, or --prefix); only if that was right, {permit}{caveat}"
    )
}
