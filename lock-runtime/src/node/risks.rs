//! The risks that a manager refuses unless the operator accepts them with `LOCK_ACCEPT`.

use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    NoPrefix,
    /// A server deletes keys when its memory is full.
    Eviction,
    /// One of several servers does not report its restarts.
    Restarts,
}

impl Risk {
    pub(crate) const ALL: [Self; 3] = [Self::NoPrefix, Self::Eviction, Self::Restarts];

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::NoPrefix => "no-prefix",
            Self::Eviction => "eviction",
            Self::Restarts => "restarts",
        }
    }
}

/// A set of risks, which displays as a value for `LOCK_ACCEPT`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Risks(BTreeSet<Risk>);

impl Risks {
    pub(crate) fn contains(&self, risk: Risk) -> bool {
        self.0.contains(&risk)
    }

    pub(crate) fn with(&self, others: impl IntoIterator<Item = Risk>) -> Self {
        Self(self.0.iter().copied().chain(others).collect())
    }
}

impl fmt::Display for Risks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<_> = self.0.iter().map(|risk| risk.word()).collect();
        f.write_str(&words.join(","))
    }
}

/// What a check needs to tell whether a service with the same settings would start.
#[derive(Clone, Debug, Default)]
pub(crate) struct RiskSettings {
    pub(crate) accepted: Risks,
    /// Whether the prefix is empty, although the code has not chosen that.
    pub(crate) lacks_prefix: bool,
    /// Whether the node is a Sentinel group or a Cluster without `replicas=`.
    pub(crate) lacks_replicas: bool,
}
