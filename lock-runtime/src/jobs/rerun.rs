//! Rerun requests, which let an operator trigger a `cron` job by reopening its most recent catch-up window.

use std::sync::Arc;
use std::time::Duration;

use crate::admin;
use crate::error::LockError;
use crate::key::LockKey;
use crate::lease::current;
use crate::manager::{LockManager, ManagerInner, RERUNS_CHANGED};
use crate::quorum::reruns::{RERUN_TTL, Rerun, Reruns};
use crate::schedule::CatchUpWindow;
use crate::util::random::random;
use crate::util::wall_clock::after;

impl LockManager {
    /// Requests a run of a `cron` job for its most recent due time, even after `catch_up` has passed. Intended for
    /// operators.
    ///
    /// Within a minute, one replica that calls [`repeat`](Self::repeat) runs the job with its usual number of attempts.
    /// The request ends on success, at the next due time or after an hour, and [`inspect`](Self::inspect) shows it
    /// until then. This call clears nothing, and continues if the future is dropped. It logs a warning if the
    /// nodes know no such job.
    ///
    /// # Errors
    ///
    /// - [`AlreadyDone`](LockError::AlreadyDone) if the job has succeeded for that due time. To repeat the run,
    ///   [clear](Self::clear_last_run) it first.
    /// - [`InvalidCall`](LockError::InvalidCall) if the last-run record shows that the job does not use `cron`.
    /// - [`NoQuorum`](LockError::NoQuorum) if too few nodes respond.
    /// - [`Overloaded`](LockError::Overloaded) if 256 jobs already have a pending request.
    #[doc(alias("rerun", "trigger"))]
    pub async fn request_run(&self, key: impl Into<LockKey>) -> Result<(), LockError> {
        let quorum = &self.inner.quorum;
        let lock = admin::inspect(quorum, key.into(), admin::NO_PERMITS, None).await?;
        admin::warn_if_unknown(&lock);
        let key = lock.key;
        let now = quorum.context.wall_clock.now();
        match lock.last_run {
            Some(run) if run.due().is_none() => {
                let reason = "only a job with `cron` has a due time to run; a job with `every` or `tick` runs at its next call";
                return Err(LockError::invalid_call(&key, reason));
            }
            Some(run) if run.next_due.is_some_and(|next| now < next) => {
                return Err(LockError::already_done(&key, run));
            }
            _ => {}
        }
        let id = random().unwrap_or(0);
        let age = Duration::ZERO;
        let add = move |reruns: &mut Reruns, key| {
            reruns.insert(key, Rerun { id, age });
        };
        let added = change(Arc::clone(&self.inner), key.clone(), add);
        let added = quorum.context.runtime.run_to_end(added).await;
        added.unwrap_or_else(|| Err(LockError::shutting_down(&key)))
    }
}

/// Removes a finished rerun request in the background. Errors are ignored, because the request expires anyway.
pub(super) fn remove(manager: &Arc<ManagerInner>, key: LockKey, id: u32) {
    let remove =
        move |reruns: &mut Reruns, key| reruns.retain(|it, rerun| (it, rerun.id) != (&key, id));
    let removed = change(Arc::clone(manager), key, remove);
    manager.context.runtime.spawn(async { drop(removed.await) });
}

/// Applies `change` to the rerun requests on the nodes, and updates the manager's cached copy.
async fn change(
    manager: Arc<ManagerInner>,
    key: LockKey,
    change: impl FnOnce(&mut Reruns, LockKey),
) -> Result<(), LockError> {
    let change = |reruns: &mut _| change(reruns, key.clone());
    let quorum = &manager.quorum;
    let reruns = quorum.change_reruns(&key, change).await?;
    manager.reruns.update(quorum, reruns);
    RERUNS_CHANGED.send_replace(());
    Ok(())
}

/// Keeps `window` open while a rerun request made since its due time is pending, but not beyond the next due time.
///
/// Requests for enclosing jobs count too. `own` is this job's key, given only if `repeat` made the call.
pub(super) fn extend_window(
    window: &mut CatchUpWindow,
    manager: &ManagerInner,
    own: Option<LockKey>,
) {
    let enclosing = current::innermost();
    let enclosing = enclosing.iter().flat_map(|lease| lease.chain());
    let keys = enclosing.map(|lease| lease.key().clone()).chain(own);
    for request in keys.filter_map(|key| manager.reruns.of(&key)) {
        if window.due <= request.requested_at {
            let ends = after(request.requested_at, RERUN_TTL).min(window.next);
            window.closes = window.closes.max(ends);
        }
    }
}
