//! A model of the results that calls with `remember` leave on the nodes. It uses the product's own `fence.rs`.
//!
//! # What can happen
//!
//! - Three nodes get up to four attempts for one key, in any order. Each attempt has a [`Role`].
//! - An attempt decides on any subset of its answers, or stops at any moment.
//! - A release with a result arrives at any later time, several times, or never.
//! - A lock ends on a node at any time. This includes wrong clocks, forced releases and `on_lost = continue`.
//!   With [`Protocol::and_lasting_lease`], the first attempt keeps a majority, although the nodes of that majority change.
//!
//! # What the model leaves out
//!
//! - A body that fails looks the same as a result that never arrives. A busy node looks the same as a lost request.
//! - A holder whose time is up returns its own result. No promise covers that result.
//! - A result has a short or a long life. Only [`OUTLIVES`] looks at the time after the short one.
//! - The answers to one release arrive within `node_timeout`, so no node can restart and vote again between them.
//!   Otherwise, a node without its data could confirm an outdated result.
//! - Nodes are never full, and fencing tokens do not expire.

mod model;
mod state;
mod steps;

use crate::check;

pub use model::{CLEARED, ONCE, OUTLIVES, SAME, UNDER_LEASE};

/// The attempts, and what else can happen.
#[derive(Clone, Copy, Debug)]
pub struct Protocol {
    attempts: &'static [(Role, u8)],
    raises: u8,
    loses_data: bool,
    has_lasting_lease: bool,
    flaw: Option<Flaw>,
}

/// What an attempt does with the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It writes back the result that it finds, or runs its body.
    Call,
    /// The same, with a longer time for `remember`.
    LongCall,
    /// The first attempt has run its body. This one proposes that result again, unless it finds another one.
    Again,
    /// It clears the result. At most one attempt has this role.
    Clear,
}

/// A mistake in the protocol. Each one removes a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A body begins even if no majority has accepted its fencing token.
    TokenNotAccepted,
    /// A larger token is stored without a new look at the result.
    RaiseWithoutRead,
    /// A confirmed result is not written to the nodes that refused it.
    RefusalIsFinal,
    /// A node frees the lock even if it refuses the result of the holder.
    RefusalFreesLock,
    /// A caller returns the result of one node.
    OneAnswerIsEnough,
    /// A caller returns the result with the largest token among the answers of a majority.
    LargestTokenIsEnough,
    /// The holder returns before a majority has confirmed its result.
    HolderReturnsEarly,
    /// A node stores a result if the caller has the lock there, whatever its fencing token is.
    LockReplacesFence,
    /// A node stores a result even if it has accepted a larger fencing token.
    FenceIgnored,
    /// A holder proposes its result again even if it finds another one.
    HolderKeepsOwnResult,
    /// An operator deletes the result.
    ClearingDeletes,
    /// A clearing does not outlive the result.
    ClearingEndsEarly,
    /// A clearing only outlives the result with the largest token.
    ClearingOutlivesOnlyLatest,
    /// A result does not outlive the clearing that it replaces.
    LifeShortened,
}

impl Protocol {
    /// An attempt for each role, with the fencing token that it proposes first.
    pub const fn new(attempts: &'static [(Role, u8)]) -> Self {
        Self {
            attempts,
            raises: 0,
            loses_data: false,
            has_lasting_lease: false,
            flaw: None,
        }
    }

    /// All attempts together may propose a larger token so many times.
    #[must_use]
    pub const fn raises(self, raises: u8) -> Self {
        Self { raises, ..self }
    }

    /// One node restarts without its data, after a confirmed result has reached all nodes.
    #[must_use]
    pub const fn and_data_loss(self) -> Self {
        Self {
            loses_data: true,
            ..self
        }
    }

    /// If the body of the first attempt begins within its lease, that lease does not end.
    #[must_use]
    pub const fn and_lasting_lease(self) -> Self {
        Self {
            has_lasting_lease: true,
            ..self
        }
    }

    /// The same protocol with a flaw.
    #[must_use]
    pub const fn with(self, flaw: Flaw) -> Self {
        Self {
            flaw: Some(flaw),
            ..self
        }
    }

    fn role(&self, attempt: u8) -> Role {
        self.attempts[usize::from(attempt)].0
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

/// Like [`check::every_state`].
pub fn every_state(protocol: Protocol, min_states: usize) {
    check::visit_all(model::System(protocol), min_states);
}

/// Like [`check::finds_violation`].
pub fn finds_violation(promise: &'static str, protocol: Protocol) {
    check::find(model::System(protocol), promise);
}
