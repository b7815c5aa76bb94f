//! Requests the keys of a call: in order, or in parallel to save a round trip for each.
//!
//! Two calls that request keys in parallel can each get some of them. A call therefore keeps only the keys before its
//! first busy one, as if it had requested them in order. The call that got the first common key then finds the others
//! released.
//!
//! A release wakes every waiter, so after a busy key, the others are requested in batches that double. That keeps the
//! losers from requesting keys that they cannot use, and costs a logarithmic number of round trips. Two such calls can
//! both fail, so a last attempt requests its keys one by one. So does a call with at most three keys, including its
//! result key, and any call during an overload.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesOrdered;
use tokio::time::sleep;

use super::locks::Locks;
use super::release_watch::ReleaseWatch;
use crate::error::LockError;
use crate::key::PerKey;
use crate::local_queue::{LaterKey, Turn};
use crate::quorum::{Grant, NotAcquired, Strategy};

/// The maximum number of keys that one call requests concurrently. This leaves half of the manager's slots for
/// concurrent attempts to other calls.
const MAX_CONCURRENT_KEYS: usize = 128;

/// How many keys a call requests together once it has the contended one, so that a small cart needs only two round trips.
const FIRST_BATCH: usize = 4;

/// The delays before each retry of a busy key. Its holder may be another parallel acquisition that is about to release
/// it.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_millis(2),
    Duration::from_millis(6),
    Duration::from_millis(18),
];

/// Up to this many keys, as in a transfer with its result key, batches would save at most one round trip.
const MAX_SEQUENTIAL_KEYS: usize = 3;

/// How many fencing tokens a call raises concurrently. The limit is low because these requests do not count towards the
/// manager's limit on concurrent attempts.
const MAX_CONCURRENT_RAISES: usize = 32;

/// How an attempt requests its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    OneByOne,
    AtOnce,
    /// The contended key alone, and then the others in batches that double.
    GrowingBatches,
}

/// Chooses the order. `uncontended` holds for a call's first attempt, if none of its keys is known to be contended.
fn order(keys: usize, uncontended: bool, is_last: bool, is_overloaded: bool) -> Order {
    match keys {
        _ if is_overloaded => Order::OneByOne,
        2.. if uncontended => Order::AtOnce,
        ..=MAX_SEQUENTIAL_KEYS => Order::OneByOne,
        // Two calls with batches can each get some keys and both fail, so a last attempt must not use them.
        _ if is_last => Order::OneByOne,
        _ => Order::GrowingBatches,
    }
}

impl Locks<'_> {
    pub(super) fn choose_order(
        &self,
        watch: &ReleaseWatch,
        is_first: bool,
        is_last: bool,
    ) -> Order {
        // A single key has only one order, so its call is spared the mutexes below.
        if self.turns.len() == 1 {
            return Order::OneByOne;
        }
        let acquirer = self.caller.acquirer;
        let now = acquirer.context.now();
        let is_busy = |turn: &Turn| acquirer.busy_keys.has(turn.key(), now);
        let uncontended = is_first && !watch.expects_contention && !self.turns.iter().any(is_busy);
        let order = |is_overloaded| order(self.turns.len(), uncontended, is_last, is_overloaded);
        // Checking for an overload also updates the admission window, so do it only if it matters.
        let key = &self.caller.policy.lock.key;
        order(order(false) != Order::OneByOne && acquirer.quorum.is_overloaded(key))
    }

    /// Acquires the locks. If one fails, the others are released.
    pub(super) async fn acquire_all(
        &self,
        strategy: Strategy,
        order: Order,
        is_last: bool,
    ) -> Result<PerKey<Grant>, NotAcquired> {
        let mut grants = PerKey::new();
        match order {
            Order::OneByOne => self.request_in_order(&mut grants, strategy).await?,
            Order::AtOnce => grants = Box::pin(self.acquire_at_once(is_last)).await?,
            Order::GrowingBatches => {
                Box::pin(self.request_in_growing_batches(&mut grants, strategy)).await?;
            }
        }
        if grants.len() > 1 {
            Box::pin(share_fence(&mut grants)).await?;
            // The first locks may have run out of time while the later ones were being acquired.
            grants.iter().try_for_each(Grant::check_validity)?;
        }
        Ok(grants)
    }

    /// Requests the keys that are not yet in `grants`, sequentially.
    async fn request_in_order(
        &self,
        grants: &mut PerKey<Grant>,
        strategy: Strategy,
    ) -> Result<(), NotAcquired> {
        for turn in &self.turns[grants.len()..] {
            let holds_others = !grants.is_empty();
            grants.push(self.request_key(turn, strategy, holds_others).await?);
        }
        Ok(())
    }

    /// Acquires all keys in parallel. The final attempt (`is_last`) briefly retries a busy key, because no later
    /// attempt can pick up the keys that a competing call releases.
    async fn acquire_at_once(&self, is_last: bool) -> Result<PerKey<Grant>, NotAcquired> {
        let mut grants = PerKey::with_capacity(self.turns.len());
        let mut outcome = self
            .request_in_parallel(self.turns.iter(), &mut grants, Strategy::AllAtOnce, false)
            .await;
        for delay in RETRY_DELAYS {
            match &outcome {
                Err(NotAcquired::Error(error)) if error.is_busy() && is_last => {
                    self.note_busy(error);
                }
                _ => break,
            }
            sleep(delay).await;
            outcome = self
                .request_in_order(&mut grants, Strategy::AllAtOnce)
                .await;
        }
        outcome.map(|()| grants)
    }

    /// Requests the contended key alone, and then the others in batches that double. A release wakes every waiter, and
    /// those that lose the key have then requested no other.
    async fn request_in_growing_batches(
        &self,
        grants: &mut PerKey<Grant>,
        strategy: Strategy,
    ) -> Result<(), NotAcquired> {
        let index = self.contended_index().unwrap_or(0);
        let (earlier, [contended, later @ ..]) = self.turns.split_at(index) else {
            return Ok(());
        };
        let grant = self.request_key(contended, strategy, false).await?;
        self.request_in_parallel(earlier.iter().chain(later), grants, strategy, true)
            .await?;
        grants.insert(index, grant);
        Ok(())
    }

    /// Requests the keys in parallel and appends their grants in key order, up to the first failure. Dropping the later
    /// requests releases their keys. If the call `holds_others`, it has got a contended key, and begins with a small batch.
    async fn request_in_parallel(
        &self,
        mut turns: impl Iterator<Item = &Turn>,
        grants: &mut PerKey<Grant>,
        strategy: Strategy,
        holds_others: bool,
    ) -> Result<(), NotAcquired> {
        let first_size = if holds_others {
            FIRST_BATCH
        } else {
            MAX_CONCURRENT_KEYS
        };
        let mut in_flight = FuturesOrdered::new();
        loop {
            // Each grant makes room for another request, so the size doubles with each round trip.
            let size = grants.len().clamp(first_size, MAX_CONCURRENT_KEYS);
            for turn in turns.by_ref().take(size - in_flight.len()) {
                in_flight.push_back(self.request_key(turn, strategy, holds_others));
            }
            match in_flight.next().await {
                Some(grant) => grants.push(grant?),
                None => return Ok(()),
            }
        }
    }

    /// Returns the index of the key that was busy in the previous attempt, or else of the first one that is known to be
    /// contended.
    fn contended_index(&self) -> Option<usize> {
        let acquirer = self.caller.acquirer;
        let now = acquirer.context.now();
        let is_contended = |key| {
            acquirer.busy_keys.has(key, now) || acquirer.quorum.other_processes.has_waiters(key)
        };
        let first_contended = || self.turns.iter().map(Turn::key).position(is_contended);
        self.busy_index.or_else(first_contended)
    }

    /// Gives up turns in the local queue after a failed attempt, so that other callers can use those keys. If possible,
    /// the call keeps its turn for the busy key, because later callers from any process would otherwise overtake it.
    ///
    /// Turns are taken in key order, so keeping one requires keeping all earlier ones.
    pub(super) fn keep_position(&mut self, error: &LockError) {
        let is_busy = |turn: &Turn| error.is_busy() && Some(turn.key().as_str()) == error.key();
        self.busy_index = self.turns.iter().position(is_busy);
        let busy = self
            .busy_index
            .filter(|busy| *busy == 0 || self.caller.policy.keeps_earlier_turns);
        self.turns.truncate(busy.map_or(0, |busy| busy + 1));
        if let [earlier @ .., busy] = &*self.turns
            && !earlier.is_empty()
        {
            let later = LaterKey::default();
            later.set(Some(busy.key()));
            let now = self.caller.acquirer.context.now();
            for turn in earlier {
                turn.record_wait(&later, now);
            }
        }
    }
}

/// Gives several locks the same fencing token, larger than that of any earlier holder.
async fn share_fence(grants: &mut [Grant]) -> Result<(), LockError> {
    while let Some(largest) = grants.iter().filter_map(Grant::fencing_token).max()
        && grants
            .iter()
            .any(|grant| grant.fencing_token() != Some(largest))
    {
        for batch in grants.chunks_mut(MAX_CONCURRENT_RAISES) {
            try_join_all(batch.iter_mut().map(|grant| grant.raise_fence(largest))).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Order::{AtOnce, GrowingBatches, OneByOne};
    use super::order;

    #[test]
    fn each_attempt_has_its_order() {
        // The keys, whether it is a first attempt without contention, whether it is the last, and the order without an overload.
        for (keys, uncontended, is_last, expected) in [
            (1, true, false, OneByOne),
            (2, true, false, AtOnce),
            (2, true, true, AtOnce),
            (100, true, true, AtOnce),
            (2, false, false, OneByOne),
            (3, false, false, OneByOne),
            (4, false, false, GrowingBatches),
            (100, false, false, GrowingBatches),
            (4, false, true, OneByOne),
        ] {
            let case = (keys, uncontended, is_last);
            assert_eq!(
                order(keys, uncontended, is_last, false),
                expected,
                "{case:?}"
            );
            assert_eq!(
                order(keys, uncontended, is_last, true),
                OneByOne,
                "{case:?}"
            );
        }
    }
}
