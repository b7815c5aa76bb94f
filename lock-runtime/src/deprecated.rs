//! Deprecated names from earlier releases. They keep existing programs compiling, and the library does not use them.

use std::time::Duration;

use crate::admin::check::{Finding, FindingKind, Report, ServerReport, ServerState, Severity};
use crate::admin::{ForceRelease, Inspection, LockStatus, NodeInspection, NodeRelease};
use crate::config::LockManagerBuilder;
use crate::error::{NodeVote, Vote};
use crate::manager::ShutdownReport;
use crate::node::Holder;
use crate::token::LockOwner;

// This is a re-export because a type alias would not permit `use Verdict::*`. As a result, the compiler cannot emit a
// deprecation warning for it.
/// Deprecated: use [`LockStatus`].
pub use crate::admin::LockStatus as Verdict;

#[doc(hidden)]
#[deprecated(note = "use `Holder`")]
pub type Holding = Holder;

#[doc(hidden)]
#[deprecated(note = "use `ShutdownReport`")]
pub type Shutdown = ShutdownReport;

impl LockManagerBuilder {
    #[doc(hidden)]
    #[deprecated(note = "it has no effect, because all calls share one connection to each server")]
    pub fn connections_per_node(self, _connections: usize) -> Self {
        self
    }
}

impl Finding {
    #[doc(hidden)]
    #[deprecated(note = "use the field `fix`")]
    #[must_use]
    pub fn change(&self) -> String {
        self.fix.clone()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `summary`")]
    #[must_use]
    pub fn found(&self) -> String {
        self.summary.clone()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `kind`")]
    #[must_use]
    pub fn kind(&self) -> &FindingKind {
        &self.kind
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `nodes`")]
    #[must_use]
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &str> {
        self.nodes.iter().map(|node| &**node)
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `impact`")]
    #[must_use]
    pub fn risk(&self) -> &str {
        &self.impact
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `severity`")]
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.severity
    }
}

impl ForceRelease {
    #[doc(hidden)]
    #[deprecated(note = "use the field `key`")]
    #[must_use]
    pub fn key(&self) -> &str {
        self.key.as_str()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `nodes`")]
    #[must_use]
    pub fn nodes(&self) -> &[NodeRelease] {
        &self.nodes
    }
}

impl Holder {
    #[doc(hidden)]
    #[deprecated(note = "use the field `owner`")]
    #[must_use]
    pub fn owner(&self) -> &LockOwner {
        &self.owner
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `remaining`")]
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.remaining
    }
}

impl Inspection {
    #[doc(hidden)]
    #[deprecated(note = "use the field `key`")]
    #[must_use]
    pub fn key(&self) -> &str {
        self.key.as_str()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `nodes`")]
    #[must_use]
    pub fn nodes(&self) -> &[NodeInspection] {
        &self.nodes
    }

    #[doc(hidden)]
    #[deprecated(note = "use `status()`")]
    #[must_use]
    pub fn verdict(&self) -> LockStatus {
        self.status()
    }
}

impl NodeInspection {
    #[doc(hidden)]
    #[deprecated(note = "use the field `abstains`")]
    #[must_use]
    pub fn abstains(&self) -> Option<Duration> {
        self.abstains
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `error`")]
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `fence`")]
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        self.fence
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `holder`")]
    #[must_use]
    pub fn holding(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `node`")]
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }
}

impl NodeRelease {
    #[doc(hidden)]
    #[deprecated(note = "use the field `error`")]
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `free_in`")]
    #[must_use]
    pub fn free_in(&self) -> Option<Duration> {
        self.free_in
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `node`")]
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `taken_from`")]
    #[must_use]
    pub fn taken_from(&self) -> Option<&LockOwner> {
        self.taken_from.as_ref()
    }
}

impl NodeVote {
    #[doc(hidden)]
    #[deprecated(note = "use the field `node`")]
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `vote`")]
    #[must_use]
    pub fn vote(&self) -> &Vote {
        &self.vote
    }
}

impl Report {
    #[doc(hidden)]
    #[deprecated(note = "use the field `findings`")]
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `servers`")]
    #[must_use]
    pub fn servers(&self) -> &[ServerReport] {
        &self.servers
    }
}

impl ServerReport {
    #[doc(hidden)]
    #[deprecated(note = "use the field `node`")]
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `replicas`")]
    #[must_use]
    pub fn replicas(&self) -> Option<usize> {
        self.replicas
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `round_trip`")]
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `server`")]
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `state`")]
    #[must_use]
    pub fn state(&self) -> &ServerState {
        &self.state
    }

    #[doc(hidden)]
    #[deprecated(note = "use the field `version`")]
    #[must_use]
    pub fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

#[cfg(test)]
#[expect(deprecated)]
mod tests;
