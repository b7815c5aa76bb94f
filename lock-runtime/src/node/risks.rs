//! The risks that a manager refuses unless the operator accepts them with `LOCK_ACCEPT`.

use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    NoPrefix,
    /// The table has the program's records only under another prefix.
    NewPrefix,
    /// A server deletes keys when its memory is full.
    Eviction,
    /// One of several servers does not report its restarts.
    Restarts,
}

impl Risk {
    pub(crate) const ALL: [Self; 4] = [
        Self::NoPrefix,
        Self::NewPrefix,
        Self::Eviction,
        Self::Restarts,
    ];

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::NoPrefix => "no-prefix",
            Self::NewPrefix => "new-prefix",
            Self::Eviction => "eviction",
            Self::Restarts => "restarts",
        }
    }
}

/// Why a server can grant a held lock again. `has_info` means that `INFO` has worked, but lacks the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hazard {
    Evicts,
    HidesPolicy { has_info: bool },
    HidesRestarts { has_info: bool },
}

impl Hazard {
    pub(crate) fn risk(self) -> Risk {
        match self {
            Self::Evicts | Self::HidesPolicy { .. } => Risk::Eviction,
            Self::HidesRestarts { .. } => Risk::Restarts,
        }
    }

    /// Returns the cause, its consequence and the remedy.
    pub(crate) fn texts(self) -> [&'static str; 3] {
        let show_info = |has_info| {
            if has_info {
                "use a Redis whose INFO shows that"
            } else {
                "permit +info"
            }
        };
        match self {
            Self::Evicts => [
                "it evicts keys when its memory is full",
                "a lock can have two holders and a job can run again",
                "use a Redis that holds no cache, with maxmemory-policy noeviction",
            ],
            Self::HidesPolicy { has_info } => [
                "its eviction policy cannot be read",
                "it may delete a held lock or a job's last run",
                show_info(has_info),
            ],
            Self::HidesRestarts { has_info } => [
                "its INFO is forbidden or does not show restarts",
                "it can grant a held lock again",
                show_info(has_info),
            ],
        }
    }

    /// Returns the alternative to the remedies of these hazards, which is `setting`.
    pub(crate) fn acceptance(hazards: &[Self], setting: &str) -> String {
        let first = if hazards
            .iter()
            .any(|it| matches!(it, Self::HidesPolicy { .. }))
        {
            "confirm that maxmemory-policy is noeviction and "
        } else {
            ""
        };
        format!("{first}accept that with {setting}")
    }
}

/// The risks that a manager accepts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Risks {
    risks: BTreeSet<Risk>,
    /// Whether the manager reads `LOCK_ACCEPT`. One from `LockManager::builder()` does not.
    pub(crate) reads_variables: bool,
}

impl Risks {
    pub(crate) fn contains(&self, risk: Risk) -> bool {
        self.risks.contains(&risk)
    }

    pub(crate) fn with(&self, others: impl IntoIterator<Item = Risk>) -> Self {
        let mut all = self.clone();
        all.risks.extend(others);
        all
    }

    /// Returns the variable or the method call with which this manager would accept them.
    pub(crate) fn setting(&self) -> String {
        let words: Vec<_> = self.risks.iter().map(|risk| risk.word()).collect();
        let words = words.join(",");
        if self.reads_variables {
            format!("LOCK_ACCEPT={words}")
        } else {
            format!("`.accept(\"{words}\")`")
        }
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
    /// Whether the node is `none`, which stands for a service whose replicas share only their database.
    pub(crate) has_no_redis: bool,
}
