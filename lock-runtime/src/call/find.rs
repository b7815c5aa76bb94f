//! The third step of a call: asks its [`Outcome`] whether the work is already done. Meanwhile, it keeps a service replica
//! that cannot reach its database from blocking the other replicas.
//!
//! A call checks its pool's health after it has acquired its lock. That covers calls that were already waiting when the
//! outage was detected, and lets a call return a result from the nodes without the database.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};

use super::outcome::{NotRun, Outcome};
use super::report::Wait;
use super::{Guard, check_and_acquire};
use crate::context::Origin;
use crate::database::health::{PoolId, SLOW_FAILURE};
use crate::database::limits::Limits;
use crate::error::LockError;
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{Plan, Storage};

/// Reports to the manager whether a call's pool responds. Dropping it during a request counts as a failure, because
/// clients often time out before the pool does.
struct PoolMonitor {
    manager: Arc<ManagerInner>,
    pool: PoolId,
    requested_at: Option<Instant>,
    /// Whether dropping the monitor during a request counts as a failure. It does not after a probe, because the call
    /// has then waited for the pool twice, and its client may give up on a pool that is only busy.
    counts_cancellation: bool,
}

impl PoolMonitor {
    /// Creates a monitor for the call's pool. Returns `None` for a call without a database.
    fn of<O: Outcome>(request: &LockRequest, outcome: &O) -> Option<Self> {
        if O::STORAGE == Storage::Nodes {
            return None;
        }
        let function = PoolId::Function(request.options.name);
        Some(Self {
            manager: request.find_manager().ok()?,
            pool: outcome.pool_address().map_or(function, PoolId::Address),
            requested_at: None,
            counts_cancellation: true,
        })
    }

    /// Returns whether the call should release its lock and wait for an unreachable pool. Jobs are exempt because they
    /// have their own outage handling, and a lock with `hold_at_least` cannot be released early.
    fn needs_probe(&self, plan: &Plan) -> bool {
        !plan.is_job()
            && plan.lock.hold_at_least.is_zero()
            && self.manager.pools.is_unreachable(self.pool)
    }

    /// Pings the database, and fails if no connection works in time. The call holds no lock, so a shutdown and the
    /// manager's capacity treat it like any other waiter.
    ///
    /// A pool timeout is retried until `retry_for` has elapsed. Otherwise, one timeout would fail all of a key's queued
    /// calls together.
    async fn probe(
        &self,
        outcome: &impl Outcome,
        plan: &Plan,
        retry_for: Duration,
    ) -> Result<(), LockError> {
        let context = &self.manager.context;
        let key = plan.lock.key.clone();
        let _reserved = self.manager.quorum.reserve_capacity(&plan.lock.keys)?;
        let began = context.now();
        loop {
            let requested = context.now();
            let shutdown = pin!(context.lifecycle.wait_until_closed(plan.lock.origin));
            let left = retry_for.saturating_sub(context.since(began));
            let mut limits = Limits::of(context, plan);
            limits.max_wait = limits.max_wait.min(left.saturating_add(plan.lock.ttl));
            let probe = pin!(outcome.probe(limits, &key));
            let Either::Right((probed, _)) = select(shutdown, probe).await else {
                return Err(LockError::shutting_down(&key));
            };
            if !matches!(probed, Err(LockError::DatabaseDown { .. })) {
                self.manager.pools.record_response(self.pool);
                return probed;
            }
            let has_timed_out = context.since(requested) >= SLOW_FAILURE;
            if !has_timed_out || context.since(began) >= retry_for {
                return probed;
            }
        }
    }

    fn start_request(&mut self) {
        let now = self.manager.context.now();
        self.manager.pools.record_request(self.pool, now);
        self.requested_at = Some(now);
    }

    fn end_request(mut self, not_run: Option<&NotRun>) {
        let has_responded = match not_run {
            Some(NotRun::Error(error)) => matches!(
                error,
                LockError::Busy { .. }
                    | LockError::RolledBack { .. }
                    | LockError::TransactionRefused { .. }
                    | LockError::AlreadyDone { .. }
                    | LockError::Conflict { .. }
                    | LockError::InDoubt { .. }
                    | LockError::InvalidTick { .. }
                    | LockError::Unreadable { .. }
            ),
            Some(NotRun::Stored(_)) | None => true,
        };
        if has_responded {
            self.requested_at = None;
            self.manager.pools.record_response(self.pool);
        } else {
            self.record_failure();
        }
    }

    fn record_failure(&mut self) {
        if let Some(began) = self.requested_at.take() {
            let elapsed = self.manager.context.since(began);
            self.manager.pools.record_failure(self.pool, began, elapsed);
        }
    }
}

impl Drop for PoolMonitor {
    fn drop(&mut self) {
        if self.counts_cancellation {
            self.record_failure();
        }
    }
}

impl Guard {
    /// Calls [`Outcome::find`]. During a database outage, it first waits for the database without the lock.
    pub(super) async fn find<O: Outcome>(
        &mut self,
        outcome: O,
        wait: &mut Wait,
    ) -> Result<O::Open, NotRun> {
        let mut monitor = PoolMonitor::of(&self.request, &outcome);
        if let Some(monitor) = &mut monitor {
            if monitor.needs_probe(&self.lease().inner().plan) {
                Box::pin(self.wait_for_database(&outcome, monitor, wait)).await?;
            }
            monitor.start_request();
        }
        let found = outcome.find(&self.request, self.lease().inner()).await;
        if let Some(monitor) = monitor {
            monitor.end_request(found.as_ref().err());
        }
        match found {
            Err(NotRun::Error(error)) if error.is_busy() => {
                Err(NotRun::Error(self.add_earlier_wait(error)))
            }
            found => found,
        }
    }

    /// Adds the wait for the lock to the error for a busy row. With `redis = optional`, the lease has only the rest of
    /// `wait`.
    fn add_earlier_wait(&self, busy: LockError) -> LockError {
        let whole = self.request.options.wait.unwrap_or_default();
        let left = self.lease().inner().plan.lock.wait.unwrap_or_default();
        let elapsed = busy.elapsed().saturating_add(whole.saturating_sub(left));
        busy.with_elapsed(elapsed)
    }

    /// Releases the lock, probes the database, and acquires the lock again within the rest of `wait`. Fails if the
    /// probe or the acquisition does.
    async fn wait_for_database(
        &mut self,
        outcome: &impl Outcome,
        monitor: &mut PoolMonitor,
        wait: &mut Wait,
    ) -> Result<(), NotRun> {
        monitor.counts_cancellation = false;
        let context = &monitor.manager.context;
        let began = wait.began.unwrap_or_else(|| context.now());
        let mut retry = self.request.clone();
        let whole_wait = retry.options.wait;
        let wait_left = || Some(whole_wait?.saturating_sub(context.since(began)));
        // The database can fail again while the call waits for its lock.
        while monitor.needs_probe(&self.lease().inner().plan) {
            let plan = self.lease().inner().plan.clone();
            self.release(false).await;
            let mut retry_for = wait_left().unwrap_or_else(|| plan.lock.database_timeout());
            if plan.lock.origin == Origin::Running {
                // The enclosing function keeps its lock meanwhile, which blocks the healthy replicas.
                retry_for = retry_for.min(plan.lock.ttl);
            }
            if let Err(error) = monitor.probe(outcome, &plan, retry_for).await {
                self.report_error(&monitor.manager.meters.of(plan.lock.name), &error);
                return Err(NotRun::Error(error));
            }
            retry.options.wait = wait_left();
            let acquiring = pin!(check_and_acquire(&retry, wait));
            let lease = self.span.around(acquiring).await;
            self.hold(lease).map_err(|not_run| match not_run {
                NotRun::Error(error) => NotRun::Error(error.with_elapsed(context.since(began))),
                stored @ NotRun::Stored(_) => stored,
            })?;
            if retry.options.wait.is_some_and(|left| left.is_zero()) {
                break;
            }
        }
        Ok(())
    }
}
