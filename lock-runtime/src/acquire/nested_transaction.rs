//! Acquires the lock for a transaction that is nested in another lock. Such transactions run one at a time, so each
//! needs both its own lock and the enclosing lock's [`TransactionSlot`].
//!
//! A call that holds one of the two waits only briefly for the other, because two calls could otherwise deadlock.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::timeout;

use super::long_wait::LONG_WAIT;
use super::{Grants, WaitingCaller};
use crate::error::LockError;
use crate::lease::{LeaseInner, TransactionSlot, current};
use crate::local_queue::{Until, handover};
use crate::options::Policy;
use crate::quorum::NotAcquired;
use crate::telemetry::{CALL_LINES, log};

const ADVICE: &str = "await the transactions one after the other, and start none in the loop over a `buffer_unordered` of them";

/// The longest that a call keeps a lock it has waited for while it waits, with priority, for the transaction slot.
/// After that, it releases the lock and starts over.
const MAX_WAIT_WITH_LOCK: Duration = Duration::from_secs(1);

/// The innermost enclosing lease of a call that needs a transaction slot.
pub(super) struct Enclosed(Arc<LeaseInner>);

impl Enclosed {
    pub(super) fn of(policy: &Policy<'_>) -> Option<Self> {
        let enclosed = Self(policy.needs_slot.then(current::innermost)??);
        enclosed.shared().is_some().then_some(enclosed)
    }

    /// Returns the lease of the function's last attribute, if this call comes from an earlier one. That lease is
    /// acquired first, so it keeps the transaction slot.
    fn last_attribute(&self) -> Option<&LeaseInner> {
        let stacked = |lease: &&LeaseInner| lease.plan.body.is_attribute();
        self.0.chain().take_while(stacked).last()
    }

    /// Returns the outermost lease of an enclosing function, ignoring semaphores. Every transaction under that lease
    /// claims the lease's database row.
    fn shared(&self) -> Option<&LeaseInner> {
        let others = self.0.chain();
        let others = others.skip_while(|lease| lease.plan.body.is_attribute());
        others.filter(|it| it.plan.lock.permits.is_none()).last()
    }
}

impl WaitingCaller<'_> {
    /// Acquires the call's locks and the transaction slot. The slot is returned with the grants, unless the lease of a
    /// later attribute on the same function keeps it.
    pub(super) async fn with_transaction_slot(
        mut self,
        enclosed: Enclosed,
        attempts: &mut u32,
    ) -> Result<(Grants, Option<TransactionSlot>), NotAcquired> {
        let last_attribute = enclosed.last_attribute();
        let context = &self.acquirer.context;
        let shared = enclosed.shared().unwrap_or(&enclosed.0);
        let mut kept = last_attribute.and_then(|lease| lease.transactions.replace_slot(None));
        let (grants, slot) = loop {
            let began = context.now();
            let slot = match kept.take() {
                Some(slot) => slot,
                None => self.wait_for_slot(shared, last_attribute.is_some()).await?,
            };
            // `wait` applies only to the lock, so extend the deadline by the time spent waiting for the slot.
            if let Until::Deadline(end) = self.until {
                let later = end.checked_add(context.since(began));
                self.until = later.map_or(Until::Forever, Until::Deadline);
            }
            let until = Until::FirstAttempt;
            match (Self { until, ..self }).queue_and_retry(attempts).await {
                Err(NotAcquired::Error(error))
                    if self.until != Until::FirstAttempt
                        && (error.is_busy() || error.is_outage()) => {}
                acquired => break (acquired?, slot),
            }
            drop(slot);
            let grants = self.queue_and_retry(attempts).await?;
            // Nothing renews the lock during this wait, so use at most a third of its TTL.
            let limit = MAX_WAIT_WITH_LOCK.min(self.policy.lock.ttl / 3);
            if let Ok(slot) = timeout(limit, shared.transactions.gate().wait(true)).await {
                break (grants, slot);
            }
            for (turn, grant) in grants {
                drop(handover::release(turn, grant));
            }
        };
        Ok(match last_attribute {
            Some(lease) => (grants, lease.transactions.replace_slot(Some(slot))),
            None => (grants, Some(slot)),
        })
    }

    /// Waits for the transaction slot. The timeout restarts as long as other transactions get the slot, so a long batch
    /// does not fail. `has_lock` means that another attribute of the function already holds its lock, which gives the
    /// call priority.
    async fn wait_for_slot(
        &self,
        shared: &LeaseInner,
        has_lock: bool,
    ) -> Result<TransactionSlot, LockError> {
        let lock = self.policy.lock;
        let gate = shared.transactions.gate();
        let limit = lock.database_timeout();
        let outer = shared.name();
        let lifecycle = &self.acquirer.context.lifecycle;
        let shutdown = pin!(lifecycle.wait_until_closed(lock.origin));
        let waiting = pin!(gate.wait(has_lock));
        let mut waiting = select(waiting, shutdown);
        let mut stalled = Duration::ZERO;
        while stalled < limit {
            let before = gate.times_taken();
            let step = LONG_WAIT.min(limit.saturating_sub(stalled));
            match timeout(step, &mut waiting).await {
                Ok(Either::Left((slot, _))) => return Ok(slot),
                Ok(Either::Right(_)) => return Err(LockError::shutting_down(&lock.key)),
                Err(_) if gate.times_taken() == before => stalled += step,
                Err(_) => stalled = Duration::ZERO,
            }
            if step == LONG_WAIT
                && let Some(left_out) = CALL_LINES.may_log(lock.name, "no turn")
            {
                let name = lock.name;
                let fix = ADVICE;
                // Users filter by target, so it does not follow the name of this module.
                log!(warn,
                    target: "lock_runtime::acquire::in_turn",
                    name,
                    outer,
                    fix,
                    left_out,
                    "still waiting for other transactions under the same lock"
                );
            }
        }
        let reason = format!(
            "another transaction under `{outer}` has not ended in {limit:.0?}; use a longer `wait`, or {ADVICE}"
        );
        Err(LockError::RolledBack {
            key: lock.key.clone(),
            reason: reason.into(),
        })
    }
}
