//! Inspects a lock on all nodes, and takes it from its holder.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use super::rules::votes::majority;
use crate::key::LockKey;
use crate::node::{
    Deadline, ForceReleaseRequest, Holder, KeyState, LockOwner, NodeError, PermitKeys,
};

/// The holder that a forced release has found on one node.
type FoundHolder = Result<Option<Holder>, NodeError>;

/// The result on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taken {
    /// The owner that had the lock.
    pub(crate) owner: Option<LockOwner>,
    /// The lock is free there after this time, or sooner.
    pub(crate) free_in: Duration,
}

impl Quorum {
    pub(crate) async fn inspect(&self, key: &LockKey) -> Vec<Result<KeyState, NodeError>> {
        self.startup.over().await;
        let wire = key.prefixed(&self.prefix);
        let deadline = self.long_deadline();
        self.ask_all(deadline, |node, _| {
            node.inspect(Arc::clone(&wire), deadline)
        })
        .await
    }

    /// Takes a permit from its holder. Permit 0 is the lock itself.
    ///
    /// The holder may use the permit until its next renewal fails, or until its lease ends. So its renewals are refused
    /// for that time, even on nodes where the permit is free. Otherwise it could get a majority again.
    pub(crate) async fn force_release(
        &self,
        key: &LockKey,
        index: u16,
        max_ttl: Duration,
    ) -> Vec<Result<Taken, NodeError>> {
        self.startup.over().await;
        let wire = PermitKeys::of(key.prefixed(&self.prefix)).key(index);
        let request = |keep, refused| {
            Arc::new(ForceReleaseRequest {
                key: Arc::clone(&wire),
                keep,
                refused,
                deadline: self.long_deadline(),
            })
        };
        let first = request(max_ttl, None);
        let answers = self.ask_all(first.deadline, |node, _| {
            node.force_release(Arc::clone(&first))
        });
        let answers = answers.await;
        let Some((owner, longest)) = strongest(&answers, max_ttl) else {
            let taken = answers.into_iter().map(|answer| answer.map(Taken::from));
            return taken.collect();
        };
        let again = request(longest, Some(owner.clone()));

        let refused = self.ask_all(again.deadline, |node, position| {
            if ends_before(&answers[position], longest) {
                node.force_release(Arc::clone(&again))
            } else {
                Box::pin(ready(Ok(None)))
            }
        });
        results(&answers, &refused.await, &owner, longest)
    }

    /// An operator can wait longer than a call.
    pub(crate) fn long_deadline(&self) -> Deadline {
        const MIN: Duration = Duration::from_secs(1);
        Deadline::within(self.node_timeout.saturating_mul(4).max(MIN))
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

/// Whether the node would accept a renewal within this time.
fn ends_before(answer: &FoundHolder, time: Duration) -> bool {
    match answer {
        Ok(Some(holder)) => holder.remaining.is_some_and(|remaining| remaining < time),
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Combines both answers of each node. The second request has refused `owner` for the time `longest`.
fn results(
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
    // If all nodes have answered, the holder has left a tombstone on each node where it had the lock.
    let survivor = survivor(first, &tombstones).filter(|_| tombstones.contains(&None));
    let results =
        both()
            .zip(tombstones)
            .map(|((first, second), tombstone)| match (survivor, tombstone) {
                (Some(survivor), Some(tombstone)) if survivor != tombstone => Err(
                    "another client had the lock there, and its release lets the holder renew"
                        .into(),
                ),
                _ => taken(first, second, longest),
            });
    results.collect()
}

fn taken(first: &FoundHolder, second: &FoundHolder, longest: Duration) -> Result<Taken, NodeError> {
    let found = first.clone()?;
    if !ends_before(first, longest) {
        return Ok(Taken::from(found));
    }
    // Another client may have acquired the lock in between. Then it was taken from that client.
    let owner = found.or(second.clone()?).map(|holder| holder.owner);
    Ok(Taken {
        owner,
        free_in: longest,
    })
}

/// The owner that has the lock on most nodes, and the longest time for which it may use the lock.
fn strongest(answers: &[FoundHolder], max_ttl: Duration) -> Option<(LockOwner, Duration)> {
    let holders = || answers.iter().flatten().flatten();
    let by = |holder: &Holder| {
        let owner = holder.owner.clone();
        holders().filter(move |other| other.owner.as_bytes() == owner.as_bytes())
    };
    let strongest = holders().max_by_key(|holder| by(holder).count())?;
    let times = by(strongest).map(|holder| holder.remaining.unwrap_or(max_ttl));
    Some((strongest.owner.clone(), times.max().unwrap_or(max_ttl)))
}

/// An owner that may hold the lock, and could get a majority again. `tombstones`: whose name the tombstone of each node has.
///
/// Only the tombstones with its own name stop it, because the release of another client deletes the tombstone of that client.
fn survivor<'a>(answers: &'a [FoundHolder], tombstones: &[Option<&[u8]>]) -> Option<&'a [u8]> {
    let needed = majority(answers.len());
    let unknown = answers.iter().filter(|answer| answer.is_err()).count();
    let owners = answers
        .iter()
        .flatten()
        .flatten()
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
