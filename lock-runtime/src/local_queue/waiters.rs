//! The callers waiting for one lock, indexed so that only a shutdown has to scan all of them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;

use super::{HandoverNeeds, NextTurn};
use crate::context::Origin;
use crate::node::Lookup;
use crate::quorum::NotAcquired;

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) needs: HandoverNeeds,
    pub(super) caller: oneshot::Sender<Result<NextTurn, NotAcquired>>,
}

/// A category of waiters that are handled together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    /// Callers whose deadline has passed, or that make only one attempt.
    Overdue,
    LookingFor(Lookup),
    /// Callers with `redis = optional`, which can continue during an outage.
    WithoutRedis,
    /// Callers that an overload must not reject. The caller with the turn borrows their priority.
    Priority,
}

/// The waiters by sequence number, which reflects their arrival order.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    by_number: BTreeMap<u64, Waiter>,
    groups: BTreeSet<(Group, u64)>,
}

impl Waiters {
    pub(super) fn insert(&mut self, number: u64, waiter: Waiter) {
        if let Some(lookup) = waiter.needs.lookup {
            self.groups.insert((Group::LookingFor(lookup), number));
        }
        if waiter.needs.redis_is_optional {
            self.groups.insert((Group::WithoutRedis, number));
        }
        if waiter.needs.has_priority {
            self.groups.insert((Group::Priority, number));
        }
        self.by_number.insert(number, waiter);
    }

    pub(super) fn set_overdue(&mut self, number: u64) {
        if self.by_number.contains_key(&number) {
            self.groups.insert((Group::Overdue, number));
        }
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.by_number.remove(&number)?;
        self.groups.remove(&(Group::Overdue, number));
        self.groups.remove(&(Group::WithoutRedis, number));
        self.groups.remove(&(Group::Priority, number));
        if let Some(lookup) = waiter.needs.lookup {
            self.groups.remove(&(Group::LookingFor(lookup), number));
        }
        Some(waiter)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_number.len()
    }

    pub(super) fn next_needs(&self) -> Option<HandoverNeeds> {
        self.by_number.values().next().map(|waiter| waiter.needs)
    }

    pub(super) fn take_next(&mut self) -> Option<Waiter> {
        self.remove(*self.by_number.keys().next()?)
    }

    pub(super) fn first_of(&self, group: Group) -> Option<u64> {
        let mut members = self.groups.range((group, 0)..=(group, u64::MAX));
        members.next().map(|(_, number)| *number)
    }

    pub(super) fn take_group(&mut self, group: Group) -> Vec<Waiter> {
        std::iter::from_fn(|| self.remove(self.first_of(group)?)).collect()
    }

    /// Takes the overdue callers that an overload would reject in the same way as the caller with the turn.
    pub(super) fn take_rejected(&mut self) -> Vec<Waiter> {
        let overdue = self
            .groups
            .range((Group::Overdue, 0)..=(Group::Overdue, u64::MAX));
        let is_rejected = |number: &u64| {
            let needs = self.by_number.get(number).map(|waiter| waiter.needs);
            needs.is_some_and(|needs| !needs.has_priority && !needs.redis_is_optional)
        };
        let numbers: Vec<_> = overdue
            .map(|(_, number)| *number)
            .filter(is_rejected)
            .collect();
        numbers
            .into_iter()
            .filter_map(|number| self.remove(number))
            .collect()
    }

    pub(super) fn take_from(&mut self, origin: Origin) -> Vec<Waiter> {
        let waiters = self.by_number.iter();
        let refused = waiters.filter(|(_, waiter)| waiter.needs.origin == origin);
        let numbers: Vec<_> = refused.map(|(number, _)| *number).collect();
        numbers
            .into_iter()
            .filter_map(|number| self.remove(number))
            .collect()
    }
}
