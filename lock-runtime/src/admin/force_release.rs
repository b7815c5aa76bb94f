//! The result of force-releasing a lock.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::key::LockKey;
use crate::node::NodeError;
use crate::quorum::force_release::Taken;
use crate::quorum::rules::votes::majority;
use crate::token::LockOwner;
use crate::util::fmt::{Escaped, Rounded, Table};

/// The result of [`LockManager::force_release`](crate::LockManager::force_release). It displays as a table, whose
/// format can change in any release.
#[derive(Clone, Debug)]
#[must_use = "it says whether enough nodes were reached, and when the lock is free"]
#[non_exhaustive]
pub struct ForceRelease {
    /// The lock key.
    pub key: LockKey,
    /// The permit's index. Permit 0 is the lock itself.
    pub permit: usize,
    /// The result on each node.
    pub nodes: Vec<NodeRelease>,
}

/// The result of a forced release on one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeRelease {
    /// The node's name, as it appears in errors.
    pub node: Arc<str>,
    /// The owner that held the lock on this node, or a [pause](LockOwner::is_pause), which stays.
    pub taken_from: Option<LockOwner>,
    /// The maximum time until the lock is free on this node. `None` if the release failed there.
    pub free_in: Option<Duration>,
    /// A human-readable reason why the release failed on this node.
    pub error: Option<Arc<str>>,
}

impl ForceRelease {
    pub(super) fn new(
        key: LockKey,
        permit: usize,
        nodes: impl IntoIterator<Item = (Arc<str>, Result<Taken, NodeError>)>,
    ) -> Self {
        let nodes = nodes.into_iter().map(|(node, taken)| match taken {
            Ok(Taken { owner, free_in }) => NodeRelease {
                node,
                taken_from: owner,
                free_in: Some(free_in),
                error: None,
            },
            Err(error) => NodeRelease {
                node,
                taken_from: None,
                free_in: None,
                error: Some(error.into_text()),
            },
        });
        Self {
            key,
            permit,
            nodes: nodes.collect(),
        }
    }

    /// Returns whether the release succeeded on enough nodes to prevent the holder from renewing the lock. If not,
    /// retry later.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.free_in().is_some()
    }

    /// Returns whether none of the responding nodes had the lock or a pause.
    #[must_use]
    pub fn was_free(&self) -> bool {
        self.nodes.iter().all(|node| node.taken_from.is_none())
    }

    /// Returns the maximum time until the lock is free, or `None` if the release is [incomplete](Self::is_complete).
    /// The lock is free sooner if the holder reacts.
    #[must_use]
    pub fn free_in(&self) -> Option<Duration> {
        let mut times: Vec<_> = self.nodes.iter().filter_map(|node| node.free_in).collect();
        times.sort_unstable();
        times.get(majority(self.nodes.len()) - 1).copied()
    }
}

impl NodeRelease {
    fn cells(&self) -> [String; 3] {
        let free_in = self.free_in.map(|left| Rounded(left).to_string());
        let result = match (&self.error, &self.taken_from) {
            (Some(error), _) => error.to_string(),
            (None, Some(owner)) if owner.is_pause() => "paused, which only resume ends".to_owned(),
            (None, Some(owner)) => format!("taken from {owner}"),
            (None, None) if self.free_in == Some(Duration::ZERO) => "not held".to_owned(),
            (None, None) => "not held, but blocked until then".to_owned(),
        };
        let free_in = free_in.unwrap_or_else(|| "-".to_owned());
        [self.node.to_string(), free_in, result]
    }
}

impl fmt::Display for ForceRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut key = Escaped(self.key.as_str()).to_string();
        if self.permit > 0 {
            key = format!("{key} (permit {})", self.permit);
        }
        let mut owners = self.nodes.iter().flat_map(|node| &node.taken_from);
        match self.free_in() {
            None => writeln!(
                f,
                "{key}: not released, because too few nodes answered; its holder can still renew it, so try again"
            )?,
            Some(_) if self.was_free() => writeln!(f, "{key}: not held")?,
            Some(_) if owners.all(LockOwner::is_pause) => writeln!(f, "{key}: paused; use resume")?,
            Some(free_in) => writeln!(
                f,
                "{key}: taken from its holder, free within {}",
                Rounded(free_in)
            )?,
        }
        let mut table = Table::with_header(["node", "free in", "what it did"]);
        for node in &self.nodes {
            table.push(node.cells());
        }
        write!(f, "\n{table}")
    }
}
