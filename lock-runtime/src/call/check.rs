//! The first step of a call: checks its options and its place among the enclosing calls, without contacting a node.

use std::sync::Arc;
use std::time::Duration;

use super::shared_keys;
use crate::context::{Origin, TestMode};
use crate::error::LockError;
use crate::jobs::repeat::feedback::Reports;
use crate::lease::current;
use crate::manager::ManagerInner;
use crate::options::{LockOptions, Plan, Work};

const NEEDS_REDIS: &str = "this function needs Redis to exclude other replicas, but the lock node is `none`; list your Redis \
    servers in LOCK_NODES. Without Redis, a function needs `once_per`, or `transaction` with `redis = optional`";

/// Applies the defaults to `options`, and validates the call. Under `repeat`, a job with a `tick` is invalid too, and
/// an invalid job can end that `repeat`.
pub(super) fn check(manager: &ManagerInner, options: &LockOptions) -> Result<Plan, LockError> {
    let plan = check_call(manager, options);
    match options.is_job().then(Reports::current).flatten() {
        Some(reports) => reports.check_job(plan),
        None => plan,
    }
}

fn check_call(manager: &ManagerInner, options: &LockOptions) -> Result<Plan, LockError> {
    let (context, quorum) = (&manager.context, &manager.quorum);
    if context.runtime.was_forked() {
        return Err(LockError::no_manager(
            "this process was forked after its lock manager was built; build the manager after the fork",
        ));
    }
    let mut plan = options.validate(context)?;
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
    if let Some(reason) = super::abandoned::refusal(manager, options) {
        return Err(LockError::overloaded(&plan.lock.key, reason));
    }
    shared_keys::check_braces(&plan, &context.prefix, options.has_braces_from_data)?;
    shared_keys::check_functions(manager, &plan);
    Ok(plan)
}
