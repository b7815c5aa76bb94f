//! A model of the marks that `point_of_no_return` leaves on the nodes.
//!
//! # What can happen
//!
//! - Three nodes get up to four calls for one key. A call gets the lock and a larger fencing token on any majority. That ends
//!   the lease of each earlier call, whose body continues.
//! - A request for a mark, a result or a deletion arrives at any later time, several times, or never.
//! - A late request or a renewal can take the lock on a node again, at any time.
//! - A body decides on any subset of its answers, gives up, fails or dies at any moment. It can also succeed without a mark.
//! - One holder proposes its result again, with a larger token.
//!
//! # What the model leaves out
//!
//! - A call gets its lock in one step. [`results`](crate::results) checks the steps in between.
//! - Nodes lose no data, and marks and results do not expire.
//!
//! # Why each rule exists
//!
//! A result or a commit deletes the marks, also on a node without that result. So the marks alone do not stop a body whose
//! requests are late. Its lease does: it must last until a majority has answered.
//!
//! With [wrong clocks](Protocol::and_wrong_clocks), only the nodes can stop that body. They look at the result and at the lock.
//! For two calls, that is enough if no result is lost. For two transactions, it is enough if no lock is taken again.

mod model;
mod state;

use crate::check;

pub use model::{ONE_PASSES, VISIBLE};

/// The calls, and what else can happen.
#[derive(Clone, Copy, Debug)]
pub struct Protocol {
    calls: &'static [Role],
    has_wrong_clocks: bool,
    network: Network,
    flaw: Option<Flaw>,
}

/// What a call does with the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It writes back the result that it finds, or runs its body.
    Call,
    /// It finds a receipt in the database, or runs its body. The nodes get no result.
    Transaction,
    /// It clears the result and the marks. At most one call has this role.
    Clear,
}

/// What can happen to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// Each request can be late or lost.
    Any,
    /// A node gets a result before the deletion of its mark.
    ResultsArrive,
    /// No late request and no renewal takes the lock on a node.
    NoLateLocks,
}

/// A mistake in the protocol. Each one removes a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A node stores a mark even if the caller does not have the lock there.
    LockIgnored,
    /// A node stores a mark even if it has a result.
    ResultIgnored,
    /// A node stores a mark even if it has another one.
    MarkIgnored,
    /// A body passes with a mark on one node.
    MinorityIsEnough,
    /// A body asks for a mark even if its lease has ended. So its commit deletes the marks of earlier bodies.
    AsksWithoutLease,
    /// A body passes even if its lease has ended while it waited for the nodes.
    LeaseIgnored,
    /// A body that takes its mark back deletes earlier marks too.
    TakesBackEarlierMarks,
    /// A result or a clearing deletes later marks too.
    DeletesLaterMarks,
    /// A body deletes its mark before a majority has its result.
    DeletesEarly,
    /// A clearing hides later marks too.
    ClearingHidesLaterMarks,
}

impl Protocol {
    /// A call for each role. They get the lock in this order.
    pub const fn new(calls: &'static [Role]) -> Self {
        Self {
            calls,
            has_wrong_clocks: false,
            network: Network::Any,
            flaw: None,
        }
    }

    /// No body notices the end of its lease.
    #[must_use]
    pub const fn and_wrong_clocks(self, network: Network) -> Self {
        Self {
            has_wrong_clocks: true,
            network,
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
