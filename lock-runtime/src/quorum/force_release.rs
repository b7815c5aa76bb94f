//! Force-releases a lock on all nodes. A forced release replaces the owner token with a *tombstone*, which
//! names that owner and blocks the key until the owner releases it or it expires.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use super::rules::votes::majority;
use crate::key::LockKey;
use crate::node::{ForceReleaseRequest, Holder, LockOwner, NodeError, PermitKeys};

/// The holder that an operator's request has found on one node.
type FoundHolder = Result<Option<Holder>, NodeError>;

/// The result of a forced release on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taken {
    /// The owner that had the lock.
    pub(crate) owner: Option<LockOwner>,
    /// The maximum time until the lock is free on this node.
    pub(crate) free_in: Duration,
}

impl Quorum {
    /// Force-releases the permit with this `index`. Index 0 is the lock itself.
    ///
    /// The holder may keep using the permit until its next renewal fails or its lease ends. Tombstones reject its
    /// renewals for that long, even on nodes where the permit is free, because it could otherwise regain a majority.
    pub(crate) async fn force_release(
        &self,
        key: &LockKey,
        index: u16,
    ) -> Vec<Result<Taken, NodeError>> {
        self.startup.finished().await;
        let wire_key = PermitKeys::of(key.prefixed(&self.context.prefix)).key(index);
        let request = |keep, refused| {
            Arc::new(ForceReleaseRequest {
                key: Arc::clone(&wire_key),
                keep,
                refused,
                deadline: self.long_deadline(),
            })
        };
        let max_ttl = self.context.max_ttl;
        let first = request(max_ttl, None);
        let answers = self.ask_all(first.deadline, |node, _| {
            node.force_release(Arc::clone(&first))
        });
        let answers = answers.await;
        let Some((owner, longest)) = likely_holder(&answers, max_ttl) else {
            let taken = answers.into_iter().map(|answer| answer.map(Taken::from));
            return taken.collect();
        };
        let again = request(longest, Some(owner.clone()));

        let refused = self.ask_all(again.deadline, |node, position| {
            if is_unblocked_within(&answers[position], longest) {
                node.force_release(Arc::clone(&again))
            } else {
                Box::pin(ready(Ok(None)))
            }
        });
        combine_responses(&answers, &refused.await, &owner, longest)
    }
}

impl From<Option<Holder>> for Taken {
    fn from(holder: Option<Holder>) -> Self {
        let remaining = holder.as_ref().and_then(|holder| holder.remaining);
        Self {
            owner: holder.map(|holder| holder.owner),
            free_in: remaining.unwrap_or_default(),
        }
    }
}

/// Whether the node is known to have no tombstone, or one that expires within `time`, so it could accept a renewal.
fn is_unblocked_within(answer: &FoundHolder, time: Duration) -> bool {
    match answer {
        Ok(Some(holder)) => holder.remaining.is_some_and(|remaining| remaining < time),
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Combines each node's responses to both requests. The second request blocked `owner` for the duration `longest`.
fn combine_responses(
    first: &[FoundHolder],
    second: &[FoundHolder],
    owner: &LockOwner,
    longest: Duration,
) -> Vec<Result<Taken, NodeError>> {
    let both = || first.iter().zip(second);
    let tombstones = both().map(|answers| match answers {
        (Ok(first), Ok(second)) => {
            let found = second.as_ref().or(first.as_ref());
            Some(found.map_or(owner, |holder| &holder.owner).as_bytes())
        }
        _ => None,
    });
    let tombstones: Vec<_> = tombstones.collect();
    // If all nodes responded, the holder has a tombstone on every node where it had the lock, so it cannot survive.
    let survivor = survivor(first, &tombstones).filter(|_| tombstones.contains(&None));
    let results =
        both()
            .zip(tombstones)
            .map(|((first, second), tombstone)| match (survivor, tombstone) {
                (Some(survivor), Some(tombstone)) if survivor != tombstone => {
                    Err(NodeError::unusable(
                        "another client had the lock there, and its release lets the holder renew",
                    ))
                }
                _ => taken(first, second, longest),
            });
    results.collect()
}

fn taken(first: &FoundHolder, second: &FoundHolder, longest: Duration) -> Result<Taken, NodeError> {
    let found = first.clone()?;
    if !is_unblocked_within(first, longest) {
        return Ok(Taken::from(found));
    }
    // Another client may have acquired the lock between the two requests, in which case the second one evicted it.
    let owner = found.or(second.clone()?).map(|holder| holder.owner);
    Ok(Taken {
        owner,
        free_in: longest,
    })
}

/// Returns the owner that holds the lock on the most nodes, and the longest time for which it may still use the lock.
fn likely_holder(answers: &[FoundHolder], max_ttl: Duration) -> Option<(LockOwner, Duration)> {
    let found = || answers.iter().flatten().flatten();
    // A pause is no owner, and must not be copied to the other nodes.
    let holders = || found().filter(|holder| !holder.owner.is_pause());
    let by = |holder: &Holder| {
        let owner = holder.owner.clone();
        holders().filter(move |other| other.owner.as_bytes() == owner.as_bytes())
    };
    let likely_holder = holders().max_by_key(|holder| by(holder).count())?;
    let times = by(likely_holder).map(|holder| holder.remaining.unwrap_or(max_ttl));
    Some((likely_holder.owner.clone(), times.max().unwrap_or(max_ttl)))
}

/// Finds an owner that may hold the lock and could regain a majority. `tombstones` has the owner named in each node's
/// tombstone, or `None` if that is unknown.
///
/// Only an owner's own tombstones reliably block it, because another client's release deletes that client's tombstones.
fn survivor<'a>(answers: &'a [FoundHolder], tombstones: &[Option<&[u8]>]) -> Option<&'a [u8]> {
    let needed = majority(answers.len());
    let unknown = answers.iter().filter(|answer| answer.is_err()).count();
    let owners = answers
        .iter()
        .flatten()
        .flatten()
        .filter(|holder| !holder.owner.is_pause())
        .map(|holder| holder.owner.as_bytes());
    owners.clone().find(|owner| {
        let held = owners.clone().filter(|other| other == owner).count();
        let without_tombstone = tombstones
            .iter()
            .filter(|tombstone| **tombstone != Some(owner))
            .count();
        held + unknown >= needed && without_tombstone >= needed
    })
}
