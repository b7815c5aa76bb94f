//! What the nodes and the calls store, and their steps. A step returns `None` if it is not possible.

use super::{Flaw, Network, Protocol, Role};
use crate::votes::majority;

pub(super) const NODES: usize = 3;
const MAJORITY: usize = majority(NODES);
const CALLS: usize = 4;

/// A result or a clearing. The token 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Record {
    token: u8,
    pub(super) is_result: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    /// The token of the last call that got the lock here in time.
    fence: u8,
    record: Record,
    /// The token of its body.
    pub(super) mark: Option<u8>,
    /// The calls that wait for answers, and whose mark was stored here.
    has_stored: [bool; CALLS],
}

/// How far a body is with its point of no return.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Point {
    #[default]
    NotReached,
    /// Its lease had ended, so it has sent nothing.
    Lost,
    Asking,
    Passed,
    /// It is in doubt, has too few answers, or was cancelled.
    TakingBack,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Call {
    /// 0: it has not begun.
    pub(super) token: u8,
    /// The token of the clearing that it has found.
    cleared: u8,
    pub(super) point: Point,
    /// What it sends to the nodes.
    record: Option<Record>,
    /// A majority has its record, or the database has a receipt. So it deletes the marks.
    pub(super) is_done: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(super) nodes: [Node; NODES],
    pub(super) calls: [Call; CALLS],
    /// Only this token has a lease.
    last_token: u8,
    has_proposed_again: bool,
    /// The token of the clearing, once a node has stored it.
    pub(super) cleared: u8,
    /// The last call that has claimed the row in the database.
    claim: Option<usize>,
    pub(super) has_receipt: bool,
}

impl State {
    /// The record with the largest token, of all nodes except one.
    pub(super) fn latest(&self, away: Option<usize>) -> Record {
        let records = others(away).map(|node| self.nodes[node].record);
        records.max().unwrap_or_default()
    }

    fn lock(&mut self, away: Option<usize>) -> u8 {
        self.last_token += 1;
        for node in others(away) {
            self.nodes[node].fence = self.last_token;
        }
        self.last_token
    }

    pub(super) fn begin(&mut self, role: Role, id: usize, away: Option<usize>) -> Option<()> {
        let next = self.calls.iter().position(|call| call.token == 0);
        require(next == Some(id))?;
        let (token, found) = (self.lock(away), self.latest(away));
        let call = &mut self.calls[id];
        call.token = token;
        if role == Role::Clear || found.is_result {
            let is_result = role != Role::Clear;
            call.record = Some(Record { token, is_result });
        } else if role == Role::Call {
            (call.cleared, call.point) = (found.token, Point::Asking);
        }
        Some(())
    }

    fn has_lease(&self, protocol: &Protocol, id: usize) -> bool {
        self.calls[id].token == self.last_token || protocol.has_wrong_clocks
    }

    pub(super) fn claim(&mut self, protocol: &Protocol, id: usize) -> Option<()> {
        let may_ask = self.has_lease(protocol, id) || protocol.has(Flaw::AsksWithoutLease);
        let call = &mut self.calls[id];
        require(call.token > 0 && call.point == Point::NotReached)?;
        self.claim = Some(id);
        if self.has_receipt {
            call.is_done = true;
        } else {
            call.point = if may_ask { Point::Asking } else { Point::Lost };
        }
        Some(())
    }

    /// `mark.lua`.
    pub(super) fn mark(&mut self, protocol: &Protocol, id: usize, node: usize) -> Option<()> {
        let (call, node) = (self.calls[id], &mut self.nodes[node]);
        require(!matches!(call.point, Point::NotReached | Point::Lost))?;
        let hides_all = call.cleared > 0 && protocol.has(Flaw::ClearingHidesLaterMarks);
        let counts = |mark| mark != call.token && mark >= call.cleared && !hides_all;
        require(!node.mark.is_some_and(counts) || protocol.has(Flaw::MarkIgnored))?;
        let is_ours = node.fence == call.token || protocol.network != Network::NoLateLocks;
        require(is_ours || protocol.has(Flaw::LockIgnored))?;
        require(!node.record.is_result || protocol.has(Flaw::ResultIgnored))?;
        node.mark = Some(call.token);
        node.has_stored[id] = call.point == Point::Asking;
        Some(())
    }

    /// `Marks::store`. An answer with another mark may be missing.
    pub(super) fn pass(&mut self, protocol: &Protocol, id: usize) -> Option<()> {
        let stored = self.nodes.iter().filter(|node| node.has_stored[id]).count();
        require(stored >= MAJORITY || stored > 0 && protocol.has(Flaw::MinorityIsEnough))?;
        require(self.has_lease(protocol, id) || protocol.has(Flaw::LeaseIgnored))?;
        self.decide(id, Point::Passed)
    }

    pub(super) fn decide(&mut self, id: usize, point: Point) -> Option<()> {
        require(self.calls[id].point == Point::Asking)?;
        self.calls[id].point = point;
        for node in &mut self.nodes {
            node.has_stored[id] = false;
        }
        Some(())
    }

    pub(super) fn succeed(&mut self, role: Role, id: usize) -> Option<()> {
        let call = &mut self.calls[id];
        require(!matches!(call.point, Point::NotReached | Point::Asking) && call.record.is_none())?;
        if role == Role::Transaction {
            require(self.claim == Some(id))?;
            (self.has_receipt, call.is_done) = (true, call.point != Point::Lost);
        } else {
            call.record = Some(Record {
                token: call.token,
                is_result: true,
            });
        }
        Some(())
    }

    pub(super) fn propose_again(&mut self, id: usize, away: Option<usize>) -> Option<()> {
        let call = self.calls[id];
        require(call.point != Point::NotReached && !call.is_done && !self.has_proposed_again)?;
        self.has_proposed_again = true;
        let token = self.lock(away);
        self.calls[id].record.as_mut()?.token = token;
        Some(())
    }

    /// `release_result.lua`. A call that only writes back a result deletes no marks.
    pub(super) fn release(&mut self, id: usize, node: usize) -> Option<()> {
        let (call, node) = (&mut self.calls[id], &mut self.nodes[node]);
        let record = call.record?;
        if record.token > node.record.token && (record.token >= node.fence || call.is_done) {
            node.record = record;
            if !record.is_result {
                self.cleared = record.token;
            }
        }
        // A later record may have replaced this one since its confirmation.
        let stored = self.nodes.iter().filter(|node| node.record >= record);
        call.is_done |=
            stored.count() >= MAJORITY && (call.point != Point::NotReached || !record.is_result);
        Some(())
    }

    /// `unmark.lua`, for `Marks::withdraw_in_background`.
    pub(super) fn take_back(&mut self, protocol: &Protocol, id: usize, node: usize) -> Option<()> {
        let call = self.calls[id];
        require(call.point == Point::TakingBack)?;
        let mark = self.nodes[node].mark.take()?;
        require(
            mark == call.token || mark < call.token && protocol.has(Flaw::TakesBackEarlierMarks),
        )
    }

    /// `unmark.lua`, for `Marks::delete`.
    pub(super) fn delete(&mut self, protocol: &Protocol, id: usize, node: usize) -> Option<()> {
        let (call, node) = (self.calls[id], &mut self.nodes[node]);
        require(call.is_done || call.record.is_some() && protocol.has(Flaw::DeletesEarly))?;
        require(protocol.network != Network::ResultsArrive || Some(node.record) >= call.record)?;
        require(node.mark.take()? <= call.token || protocol.has(Flaw::DeletesLaterMarks))
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

pub(super) fn others(away: Option<usize>) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| Some(*node) != away)
}
