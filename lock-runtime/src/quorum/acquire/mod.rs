//! Acquires one lock on a majority of the nodes.
//!
//! [`Quorum::run_round`] is Redlock itself. [`Quorum::dispatch`] and the entry point, [`Quorum::attempt`], wrap it to
//! handle contention, startup and overload.
//!
//! A request can carry a [`Lookup`], with which the nodes first check whether the work is already done. Its steps are
//! in [`stored`](super::stored). A plain lock has none, and therefore no oversized response. Nor is it a
//! [`Completion`](request::Completion), which may already hold its lock. Skip those branches on a first reading.

mod contention;
mod probe;
pub(super) mod request;
pub(super) mod round;
mod second_round;

use std::sync::Arc;
use std::time::Duration;

use super::admission::Slot;
use super::rules::votes::Decision;
use super::startup::bootstrap;
use super::{Grant, NotAcquired, Quorum};
use crate::error::{LockError, Vote};
use crate::key::LockKey;
use crate::node::Lookup;

use request::{AcquireRequest, Strategy};
use round::Round;

impl Quorum {
    /// Steps 1 to 4 of [the algorithm](super). On any failure, dropping the round releases the nodes that granted the
    /// lock, unless the caller already held it (see `held_as`).
    async fn run_round(self: &Arc<Self>, request: &AcquireRequest) -> Result<Grant, NotAcquired> {
        // A repeated round has a new owner token, which a caller that already holds the lock cannot use.
        let mut may_repeat = request.held_as().is_none();
        loop {
            // 1. Draw a random owner token, and start the clock.
            let mut round = Round::new(self, request)?;
            if round.needs_probe() {
                Box::pin(round.probe_first()).await?;
            }
            // 2. Send the request to all nodes.
            round.ask_all();
            // 3. Count the votes.
            let mut decision = round.wait_for_decision().await;
            if decision != Decision::Granted
                && let Some(lookup) = request.lookup
            {
                decision = Box::pin(lookup.clear_outdated_records(&round, decision)).await;
            }
            if round.needs_tie_break(decision) {
                self.context.counters.split_votes.add();
                return Box::pin(contention::break_tie(round)).await;
            }
            if may_repeat && round.was_interrupted(decision) {
                // A connection was reset, or this process stalled. Release this token, and try once more.
                may_repeat = false;
                Box::pin(round.withdraw(decision)).await?;
                #[cfg(test)]
                self.second_rounds.add();
                continue;
            }
            // 4. Return the lock if it has a majority and is still valid.
            return round.conclude(decision).await;
        }
    }

    /// Requests the lock with the given strategy. With `AllAtOnce`, also bootstraps a new deployment if necessary.
    pub(super) async fn dispatch(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        if strategy == Strategy::FirstNodeFirst {
            return Box::pin(contention::acquire_in_order(self, request)).await;
        }
        match self.run_round(request).await {
            // In a new deployment, the nodes abstain only until a client bootstraps them.
            Err(NotAcquired::Error(error))
                if is_outage_with_abstentions(&error) && Box::pin(bootstrap(self)).await =>
            {
                Box::pin(self.run_round(request)).await
            }
            result => result,
        }
    }

    /// Makes one attempt to get a lock, which can need several rounds.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        if !self.wait_for_startup(request.origin).await {
            return Err(LockError::shutting_down(&request.key).into());
        }
        // If our own background release of this key is still in flight, `Busy` may be self-inflicted. In that case,
        // wait for the release and retry once.
        let mut pending_release = self.background.pending(&request.key);
        loop {
            let release = {
                let acquired = if request.lookup.is_some_and(Lookup::needs_agreement) {
                    Box::pin(self.acquire_or_agree(request, strategy)).await
                } else {
                    let slot = self.begin_attempt(request).await?;
                    let acquired = self.dispatch(request, strategy).await;
                    slot.finish_attempt(&acquired);
                    acquired
                };
                match (acquired, pending_release.take()) {
                    (Err(NotAcquired::Error(error)), Some(release)) if error.is_busy() => release,
                    // The normal exit, for both success and failure.
                    (acquired, _) => return acquired,
                }
            };
            Box::pin(release.complete()).await;
        }
    }

    pub(super) async fn begin_attempt(
        self: &Arc<Self>,
        request: &AcquireRequest,
    ) -> Result<Slot, LockError> {
        let slot = self.admit_attempt(request).await?;
        if request.completion.is_none() {
            self.capacity.check_renewals(&request.key)?;
        }
        self.held_back.send_now(&request.key);
        self.backlogs.send_now(&request.key);
        Ok(slot)
    }

    /// Acquires the lock so that an operator can clear what is stored for its key.
    pub(super) async fn acquire_to_clear(
        self: &Arc<Self>,
        key: &LockKey,
        lookup: Lookup,
    ) -> Result<Grant, LockError> {
        /// If the process dies, the lock expires within this time.
        const TTL: Duration = Duration::from_secs(10);
        let request = AcquireRequest {
            fence_count: 1,
            lookup: Some(lookup),
            has_priority: true,
            ..AcquireRequest::new(key, TTL.min(self.context.max_ttl))
        };
        let acquired = self.attempt(&request, Strategy::AllAtOnce).await;
        acquired.map_err(|error| match error.into_error(key) {
            LockError::NoQuorum {
                reason,
                votes,
                cause,
                ..
            } => cause.error(
                key,
                format!("its record was not cleared, because {reason}"),
                votes,
            ),
            error => error,
        })
    }
}

/// The time to allow for an attempt, including the tie-break after a split vote. It is not enforced: a wait for admission
/// or extra rounds, such as for a fencing token, can make an attempt take longer.
pub(crate) fn longest_attempt(node_timeout: Duration) -> Duration {
    node_timeout.saturating_mul(contention::TIE_BREAK_TIMEOUT_FACTOR + 3)
}

/// Whether abstaining nodes may have caused this error.
fn is_outage_with_abstentions(error: &LockError) -> bool {
    let mut votes = error.votes().iter();
    error.is_outage() && votes.any(|vote| matches!(vote.vote, Vote::Abstains(_)))
}
