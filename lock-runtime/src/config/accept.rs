//! Refuses settings that silently make locks unsafe, unless the operator has accepted their risk.

use super::LockManagerBuilder;
use super::mistakes::trim_wrapping;
use super::node_spec::ParsedNode;
use crate::error::ConfigError;
use crate::key::retired::retired_form;
use crate::node::redis::Endpoint;
use crate::node::risks::{Risk, RiskSettings, Risks};

const NO_PREFIX: &str = "it is unset or empty. A service that has run without a prefix must stay without one, or its \
    jobs and payments run again";

const NO_REPLICAS: &str = "a failover can grant a held lock again, unless the Redis replicas confirm each lock; add \
    replicas=N to the URL, where N is the number of replicas of each primary, or accept that risk with replicas=0";

/// What `lockctl` builds a manager for. Its operator commands must also work where a service refuses to start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Taking locks, as a service does.
    #[default]
    Lock,
    /// Inspecting or changing stored data, which needs the right prefix but no safe server.
    Repair,
    /// Reporting what a service would refuse.
    Check,
}

/// Prepares a builder for `lockctl`, whose empty `--prefix` is no more deliberate than an empty variable.
pub fn for_lockctl(mut builder: LockManagerBuilder, purpose: Purpose) -> LockManagerBuilder {
    builder.purpose = purpose;
    builder.allows_empty_prefix = false;
    builder
}

impl LockManagerBuilder {
    /// Accepts the risks in a comma-separated list, in addition to those that [`from_env`](Self::from_env) has read
    /// from `LOCK_ACCEPT`. By default, a manager refuses all of them.
    ///
    /// | Word | Allows | Risk |
    /// |---|---|---|
    /// | `no-prefix` | An unset or empty [prefix](Self::prefix) | Other environments and applications can share or delete its keys. |
    /// | `new-prefix` | A prefix that is new to a table with this program's records | Finished payments and jobs run again. |
    /// | `eviction` | A server with a `maxmemory` and an evicting policy, or whose policy cannot be read | A held lock can be granted again, and a finished job can run again. |
    /// | `restarts` | One of several servers whose `INFO` is forbidden or hides restarts | A held lock can be granted again after restarts. |
    ///
    /// [`build`](Self::build) rejects any other word.
    ///
    /// A process tries a refused server once a second. It keeps a node that it has already used, even after a failover,
    /// and logs an error within 30 s if that node becomes unsafe. With Sentinel or Cluster, `check` also reports the
    /// Redis replicas that evict keys, if it can reach them.
    pub fn accept(mut self, risks: &str) -> Self {
        self.accepted.extend(entries(risks).map(str::to_owned));
        self
    }

    /// Declares that the work under these result keys has ended for good, in addition to those in `LOCK_RETIRED_KEYS`.
    ///
    /// The list is comma-separated, with `_` for each placeholder, as in `checkout:_`, and `create_table` prints it when it
    /// refuses a build. An entry can stay, because every other key is still checked. Remove it if its key returns.
    pub fn retired_keys(mut self, keys: &str) -> Self {
        self.retired.extend(entries(keys).map(retired_form));
        self
    }

    pub(super) fn check_risks(
        &self,
        nodes: &[ParsedNode],
        has_no_redis: bool,
        is_for_tests: bool,
    ) -> Result<RiskSettings, ConfigError> {
        let settings = RiskSettings {
            accepted: self.read_accepted()?,
            lacks_prefix: self.prefix.is_empty() && !self.allows_empty_prefix && !is_for_tests,
            lacks_replicas: nodes.iter().any(lacks_replicas),
            has_no_redis,
        };

        if settings.lacks_prefix
            && !settings.accepted.contains(Risk::NoPrefix)
            && self.purpose != Purpose::Check
        {
            return Err(self.missing_prefix(&settings.accepted));
        }

        // A Sentinel group or a Cluster is always the only node.
        if settings.lacks_replicas && self.purpose == Purpose::Lock {
            return Err(ConfigError::Node {
                position: 1,
                node: nodes[0].name(),
                is_from_env: self.nodes_from_env > 0,
                reason: NO_REPLICAS.to_owned(),
            });
        }
        Ok(settings)
    }

    fn missing_prefix(&self, accepted: &Risks) -> ConfigError {
        let (name, keep_none, example) = if self.reads_variables {
            let setting = accepted.with([Risk::NoPrefix]).setting();
            ("LOCK_PREFIX", format!("set {setting}, or "), "prod:locks:")
        } else {
            ("prefix", String::new(), r#".prefix("prod:locks:")"#)
        };
        let reason = format!(
            "{NO_PREFIX}: {keep_none}call `.prefix(\"\")`. A service that has run with a prefix must get the same one back. \
             Give a new service its own prefix in each environment, such as `{example}`"
        );
        ConfigError::Variable { name, reason }
    }

    /// Returns the risks for which a server is not refused.
    pub(super) fn tolerated(&self, settings: &RiskSettings) -> Risks {
        match self.purpose {
            Purpose::Lock => settings.accepted.clone(),
            Purpose::Repair | Purpose::Check => settings.accepted.with(Risk::ALL),
        }
    }

    fn read_accepted(&self) -> Result<Risks, ConfigError> {
        let read = |(index, word): (usize, &String)| {
            let risk = Risk::ALL.into_iter().find(|risk| risk.word() == word);
            // The word is not shown, because a broken env file can append a line with a password.
            risk.ok_or_else(|| ConfigError::Variable {
                name: if self.reads_variables { "LOCK_ACCEPT" } else { "accept" },
                reason: format!(
                    "its word {} is unknown; write no-prefix, new-prefix, eviction or restarts, separated by commas",
                    index + 1
                ),
            })
        };
        let risks: Result<Vec<_>, _> = self.accepted.iter().enumerate().map(read).collect();
        let mut accepted = Risks::default().with(risks?);
        accepted.reads_variables = self.reads_variables;
        Ok(accepted)
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    let entries = trim_wrapping(list).split(',').map(trim_wrapping);
    entries.filter(|entry| !entry.is_empty())
}

fn lacks_replicas(node: &ParsedNode) -> bool {
    matches!(node, ParsedNode::Server(server)
        if server.replicas.is_none() && !matches!(server.endpoint, Endpoint::Server(_)))
}
