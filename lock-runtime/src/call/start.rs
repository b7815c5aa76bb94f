//! The first step of a call: checks its options, and acquires its lock.

use std::sync::Arc;
use std::time::Duration;

use super::report::{Wait, log_acquisition, report_unreturned};
use super::{replay_log, shared_keys};
use crate::context::Origin;
use crate::context::TestMode;
use crate::error::LockError;
use crate::jobs;
use crate::jobs::repeat::feedback::Reports;
use crate::lease::{Lease, current};
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{LockOptions, Plan, RedisUse, Role, Storage, Work};
use crate::quorum::{NotAcquired, Schedule};
use crate::telemetry::{self, AcquisitionOutcome};

const NEEDS_REDIS: &str = "this function needs Redis to exclude other replicas, but the lock node is `none`; list your Redis \
    servers in LOCK_NODES. Without Redis, a function needs `once_per`, or `transaction` with `redis = optional`";

impl LockRequest {
    /// Acquires the lock and returns a [`Lease`], which releases it when dropped.
    ///
    /// Without [`wait`](Self::wait), this tries once, like a mutex's `try_lock`.
    ///
    /// The future can be dropped at any point without leaving a lock behind. Do not keep it without polling it, though:
    /// once it reaches the front of the queue, it blocks the callers behind it.
    ///
    /// # Errors
    ///
    /// Returns [`LockError::Busy`] if another caller holds the lock, or [`LockError::NoQuorum`] if too few nodes
    /// respond. See [`LockError`] for the less common errors.
    #[doc(alias("try_lock", "try_acquire"))]
    pub async fn acquire(self) -> Result<Lease, LockError> {
        let mut wait = Wait::default();
        let lease = Box::pin(lease(&self, &mut wait)).await;
        let lease = lease.map_err(|error| error.into_error(&self.options.first_key()));
        if let Some(counted) = wait.counted {
            counted.ended(
                lease
                    .as_ref()
                    .map_or_else(AcquisitionOutcome::of, |_| AcquisitionOutcome::Acquired),
            );
        }
        lease
    }
}

pub(super) async fn lease(request: &LockRequest, wait: &mut Wait) -> Result<Lease, NotAcquired> {
    // Temporaries in a `match` scrutinee stay in the future until the `match` ends, so keep `.await` out of `match`
    // arms.
    let lease = 'call: {
        let manager = match request.find_manager() {
            Ok(manager) => manager,
            Err(error) => {
                telemetry::count_refused(request.options.name);
                break 'call Err(error.into());
            }
        };
        replay_log::begin(&manager, &request.options);
        let metrics = manager.meters.of(request.options.name);
        wait.counted.get_or_insert_with(|| metrics.call());
        let attempts = &mut wait.attempts;
        if request.options.storage != Storage::Nodes {
            metrics.init_transaction_counters();
            wait.began
                .get_or_insert_with(|| manager.context.runtime.now());
        }
        if request.options.redis == RedisUse::Optional {
            metrics.init_without_redis_counter();
        }
        if request.options.remember.is_some() {
            metrics.init_result_counters();
        } else if request.options.is_job() {
            metrics.job(request.options.schedule.and_then(Schedule::period));
            let checked = check(&manager, &request.options);
            let job = jobs::call::acquire(&manager, checked, &metrics, attempts);
            break 'call Box::pin(job).await;
        }
        let plan = match check(&manager, &request.options) {
            Ok(plan) => plan,
            Err(error) => break 'call Err(error.into()),
        };
        if request.options.role == Role::AroundJob {
            let around = jobs::call::acquire_around(&manager, plan, &metrics, attempts);
            break 'call Box::pin(around).await;
        }
        manager
            .acquirer
            .acquire_lease(plan, &metrics, attempts)
            .await
    };
    log_acquisition(request.options.name, &lease, wait.attempts);
    // `lead` and `repeat` try again, instead of returning the error.
    if let Err(NotAcquired::Error(error)) = &lease
        && (request.options.role == Role::Leader
            || request.options.is_job() && Reports::current().is_some())
    {
        report_unreturned(request.options.name, error);
    }
    lease
}

/// Applies the defaults to `options`, and validates the call without contacting a node.
fn check(manager: &ManagerInner, options: &LockOptions) -> Result<Plan, LockError> {
    let (context, quorum) = (&manager.context, &manager.quorum);
    if context.runtime.was_forked() {
        return Err(LockError::no_manager(
            "this process was forked after its lock manager was built; build the manager after the fork",
        ));
    }
    let mut plan = manager.validate(options)?;
    if context.risks.has_no_redis && !plan.locks_rows() {
        return Err(LockError::NotConfigured {
            reason: NEEDS_REDIS.into(),
        });
    }
    // Make the job due only after validation, so that tests get the same defaults and errors as production.
    if let Some(TestMode::AllJobsDue | TestMode::Replay(_)) = context.test_mode
        && let Work::Job(job) = &mut plan.work
        && let Some(timetable) = &mut job.timetable
    {
        timetable.catch_up = Duration::MAX;
    }
    if current::find(|lease| Arc::ptr_eq(&lease.inner().held.quorum, quorum)).is_some() {
        plan.lock.origin = Origin::Running;
    }
    for key in &plan.lock.keys {
        if let Some(reason) = quorum.reserved(key) {
            return Err(LockError::invalid_key(key, reason));
        }
        if let Some(lease) = current::find(|lease| lease.inner().holds(quorum, key)) {
            return Err(LockError::AlreadyHeld {
                key: key.clone(),
                by: lease.inner().name(),
            });
        }
    }
    // A lock taken inside a transaction would be released before the commit. That is only allowed for a semaphore
    // permit, which protects no data.
    if options.permits.is_none()
        && let Some(outer) = current::find(|lease| lease.inner().plan.has_transaction())
    {
        let outer = &outer.inner().plan;
        let fix = if options.is_once_per() {
            "call this function outside of that one, or move their shared SQL to a helper that takes `tx`"
        } else if outer.is_once_per() {
            "lock it there, with `keys`"
        } else {
            "lock it there, with `keys` or with a second attribute below the first"
        };
        let reason = format!(
            "it would end before the transaction of `{}` commits; {fix}",
            outer.lock.name
        );
        return Err(LockError::invalid_call(&plan.lock.key, reason));
    }
    #[cfg(feature = "macros")]
    super::abandoned::check(manager, options, &plan.lock.key)?;
    shared_keys::check_braces(manager, &plan, options.has_braces_from_data)?;
    shared_keys::check_functions(manager, &plan);
    Ok(plan)
}
