//! What the nodes and the attempts store, and what the promises need to know about the past.

use super::{Flaw, Protocol, Role};
use crate::votes::majority;

pub(super) const NODES: usize = 3;
pub(super) const MAJORITY: usize = majority(NODES);
const ATTEMPTS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    /// The result of the body of this attempt.
    First(u8),
    Cleared,
    /// The same, if it was proposed in place of the clearing. Only the promises see the difference.
    Second(u8),
}

/// Records are ordered by their tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Record {
    pub(super) token: u8,
    pub(super) value: Value,
    pub(super) lives_long: bool,
}

/// The last answer of a node to an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Answer {
    #[default]
    None,
    Done(Record),
    Granted {
        stored: u8,
        record: Option<Record>,
    },
    Confirmed,
}

impl Answer {
    pub(super) fn record(self) -> Option<Record> {
        match self {
            Self::Done(record) => Some(record),
            Self::Granted { record, .. } => record,
            Self::None | Self::Confirmed => None,
        }
    }

    pub(super) fn stored(self) -> Option<u64> {
        match self {
            Self::Granted { stored, .. } => Some(stored.into()),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    pub(super) owner: Option<u8>,
    /// The first attempt had the lock here, and the lock has not expired. It may be released.
    pub(super) is_leased: bool,
    pub(super) fence: u8,
    pub(super) record: Option<Record>,
    pub(super) answers: [Answer; ATTEMPTS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// `found` is from the rounds with smaller tokens.
    Asking {
        token: u8,
        is_raised: bool,
        found: Option<Record>,
    },
    Writing(Record),
    /// A majority has the record. The other nodes get it too.
    Chosen(Record),
    #[default]
    Over,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(super) nodes: [Node; NODES],
    pub(super) phases: [Phase; ATTEMPTS],
    pub(super) raises: u8,
    pub(super) has_lost_data: bool,
    /// The body of the first attempt has begun, and its lease does not end.
    pub(super) is_leased: bool,
    /// The attempts that had not begun when the clearing was confirmed.
    pub(super) is_after_clearing: [bool; ATTEMPTS],
    /// The attempts whose results the clearing has seen.
    pub(super) is_replaced: [bool; ATTEMPTS],
    /// The result that callers got before the clearing, and the one after it.
    pub(super) returned: [Option<u8>; 2],
    /// Whether a majority has confirmed each of these two.
    pub(super) is_confirmed: [bool; 2],
    pub(super) broken: Option<Broken>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Broken {
    Same,
    Once,
    UnderLease,
    Cleared,
}

impl State {
    pub(super) fn new(protocol: &Protocol) -> Self {
        let mut state = Self::default();
        for (id, &(_, token)) in protocol.attempts.iter().enumerate() {
            state.phases[id] = Phase::Asking {
                token,
                is_raised: false,
                found: None,
            };
        }
        state
    }

    pub(super) fn has_begun(&self, id: usize) -> bool {
        !matches!(
            self.phases[id],
            Phase::Asking {
                is_raised: false,
                ..
            }
        ) || self
            .nodes
            .iter()
            .any(|node| node.answers[id] != Answer::None)
    }

    /// Whether the lease that must last has ended.
    pub(super) fn has_lost_lease(&self) -> bool {
        self.is_leased && self.nodes.iter().filter(|node| node.is_leased).count() < MAJORITY
    }

    /// A holder within its lease proposes its result again under the lock that it has.
    pub(super) fn owner(&self, protocol: &Protocol, attempt: u8) -> u8 {
        if self.is_leased && protocol.role(attempt) == Role::Again {
            0
        } else {
            attempt
        }
    }

    /// Another lock on this node has ended just before.
    pub(super) fn lock(&mut self, owner: u8, node: usize) {
        let node = &mut self.nodes[node];
        if owner == 0 {
            node.is_leased = self.is_leased;
        } else if node.owner == Some(0) {
            node.is_leased = false;
        }
        node.owner = Some(owner);
    }

    pub(super) fn is_cleared(&self) -> bool {
        self.phases
            .iter()
            .any(|phase| matches!(phase, Phase::Chosen(record) if record.value == Value::Cleared))
    }

    /// Nodes have no names. A lock can end at any time, so it only matters until its attempt has decided.
    pub(super) fn canonical(mut self, protocol: &Protocol) -> Self {
        for node in &mut self.nodes {
            node.owner = node.owner.filter(|owner| {
                matches!(self.phases[usize::from(*owner)], Phase::Asking { .. })
                    || self.is_leased && *owner == 0
                    || protocol.has(Flaw::LockReplacesFence)
            });
        }
        self.nodes.sort_unstable();
        self
    }
}
