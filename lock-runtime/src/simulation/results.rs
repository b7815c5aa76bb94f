//! Records the calls with `remember`, and checks these guarantees for each key:
//!
//! - Once a majority has confirmed a result, no body starts with a valid lease.
//! - Once a body has succeeded with a valid lease, no other body starts before that lease would expire. That does not
//!   apply if its call ends in `InDoubt`, because its result would replace an earlier body's marker.
//! - All callers get the same result, unless their process counted it as unconfirmed.
//! - Every result comes from a body that succeeded.
//! - No two values are proposed under one fencing token.
//!
//! Each time the key is cleared, one more result is allowed. The first three guarantees survive a node's data loss if
//! all other nodes have the result.

pub(super) mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use self::marks::Marks;
use super::scenario::{ALL_NODES_VOTE, Scenario};
use crate::node::{Content, StoredResult};

/// An index into a key's list of bodies. A body returns its index as its result, so each result identifies its origin.
pub(super) type BodyId = usize;

#[derive(Debug)]
pub(super) struct Body {
    pub(super) client: usize,
    pub(super) began_at: u64,
    pub(super) has_lease: bool,
    pub(super) has_succeeded: bool,
    /// Whether it has succeeded without a point of no return, after a node had stored a marker for its key.
    pub(super) may_be_in_doubt: bool,
    /// The time from the body's success until its lease would expire. Empty if the body has not succeeded.
    pub(super) rest_of_lease: Range<u64>,
}

/// A result that was returned to a caller.
#[derive(Debug)]
pub(super) struct Returned {
    pub(super) body: BodyId,
    pub(super) client: usize,
    pub(super) at: u64,
    pub(super) is_fresh: bool,
    /// Whether the client's count of unconfirmed results increased during the call.
    pub(super) may_be_unconfirmed: bool,
}

/// The recorded calls, bodies and results of one key.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) calls: Vec<u64>,
    pub(super) bodies: Vec<Body>,
    pub(super) returned: Vec<Returned>,
    /// The start time of the latest successful `clear_result` call.
    pub(super) cleared_at: u64,
    pub(super) was_forced: bool,
    pub(super) marks: Marks,
    /// The fencing tokens of all `clear_result` writes that reached a node.
    pub(super) clearings: BTreeSet<u64>,
    /// When each node first confirmed each result, keyed by fencing token and then by node.
    confirmed: Times,
    /// Like `confirmed`, but also includes every delivery of a result that a majority already had, which a node must
    /// not refuse.
    stored: Times,
    /// The first value that reached a node under each fencing token.
    proposals: BTreeMap<u64, Arc<Content>>,
    token_with_two_values: Option<u64>,
}

type Times = BTreeMap<u64, BTreeMap<usize, u64>>;

impl History {
    /// Records that a node executed a release that carried `result`.
    pub(super) fn released(&mut self, result: &StoredResult, node: usize, at: u64, confirms: bool) {
        let first = self.proposals.entry(result.token);
        if *first.or_insert_with(|| Arc::clone(&result.content)) != result.content {
            self.token_with_two_values = Some(result.token);
        }
        if result.was_cleared() {
            self.clearings.insert(result.token);
            return;
        }
        for (times, counts) in [
            (&mut self.confirmed, confirms),
            (&mut self.stored, confirms || result.is_chosen),
        ] {
            if counts {
                times
                    .entry(result.token)
                    .or_default()
                    .entry(node)
                    .or_insert(at);
            }
        }
    }

    pub(super) fn violation(&self, scenario: &Scenario) -> Option<String> {
        let is_from_success = |returned: &Returned| {
            self.bodies
                .get(returned.body)
                .is_some_and(|body| body.has_succeeded)
        };
        if let Some(wrong) = self
            .returned
            .iter()
            .find(|returned| !is_from_success(returned))
        {
            return Some(format!("has a result without a success: {wrong:?}"));
        }
        if let Some(token) = self.token_with_two_values {
            return Some(format!("has two values under the token {token}"));
        }
        if let Some(violation) = self.second_pass(scenario) {
            return Some(violation);
        }
        if let Some(violation) = self.missing_marker() {
            return Some(violation);
        }
        if self.exceeds_tolerated_loss(scenario) {
            return None;
        }
        self.disagreement()
            .or_else(|| self.rerun_after_confirmation(scenario))
            .or_else(|| self.rerun_within_lease(scenario))
            .or_else(|| self.cleared_result_returned())
    }

    fn rerun_within_lease(&self, scenario: &Scenario) -> Option<String> {
        if self.was_forced || !self.clearings.is_empty() || !scenario.is_within_drift {
            return None;
        }
        let mut bodies = self.bodies.iter().enumerate();
        let (_, again) = bodies.find(|(id, body)| {
            let overtakes = |(id, earlier): (BodyId, &Body)| {
                let was_returned = self.returned.iter().any(|it| it.body == id);
                earlier.rest_of_lease.contains(&body.began_at)
                    && (was_returned || !earlier.may_be_in_doubt)
            };
            body.has_lease && self.bodies[..*id].iter().enumerate().any(overtakes)
        })?;
        Some(format!("runs again although no lock was lost: {again:?}"))
    }

    fn disagreement(&self) -> Option<String> {
        let promised = self.returned.iter().filter(|returned| {
            !returned.may_be_unconfirmed || returned.client != self.bodies[returned.body].client
        });
        let results: BTreeSet<_> = promised.map(|returned| returned.body).collect();
        (results.len() > 1 + self.clearings.len())
            .then(|| format!("has different results: {:?}", self.returned))
    }

    fn rerun_after_confirmation(&self, scenario: &Scenario) -> Option<String> {
        let not_cleared = self
            .confirmed
            .range(self.clearings.last().copied().unwrap_or(0)..);
        let is_confirmed = |now: u64| {
            not_cleared.clone().any(|(_, nodes)| {
                nodes.values().filter(|at| **at < now).count() > scenario.nodes / 2
            })
        };
        let again = self.bodies.iter().find(|body| {
            scenario.is_within_drift && body.has_lease && is_confirmed(body.began_at)
        })?;
        Some(format!("runs again after a confirmed result: {again:?}"))
    }

    /// Reports a violation if a cleared result is returned after all nodes have recovered. A holder may propose its
    /// result until its call returns, so only a `clear_result` that starts later is certain to remove it.
    fn cleared_result_returned(&self) -> Option<String> {
        let cleared = self
            .returned
            .iter()
            .filter(|returned| returned.is_fresh && returned.at < self.cleared_at);
        let back = self.returned.iter().find(|late| {
            late.at >= ALL_NODES_VOTE && cleared.clone().any(|old| old.body == late.body)
        })?;
        Some(format!("returns a cleared result: {back:?}"))
    }

    pub(super) fn exceeds_tolerated_loss(&self, scenario: &Scenario) -> bool {
        scenario
            .incarnations
            .iter()
            .enumerate()
            .any(|(lost, incarnations)| {
                let mut losses = incarnations
                    .windows(2)
                    .filter(|pair| !pair[1].keeps_data)
                    .map(|pair| pair[0].to);
                losses.any(|crash| {
                    let is_on_all_others = self.stored.values().any(|nodes| {
                        nodes
                            .iter()
                            .filter(|(node, at)| **node != lost && **at < crash)
                            .count()
                            == scenario.nodes - 1
                    });
                    let is_safe =
                        is_on_all_others && self.clearings.is_empty() && scenario.is_within_drift;
                    !is_safe && self.calls.iter().any(|at| *at < crash)
                })
            })
    }
}
