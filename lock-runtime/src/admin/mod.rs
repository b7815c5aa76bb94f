//! Types for diagnosing and repairing locks.
//!
//! They are returned by [`check`](crate::LockManager::check), [`list`](crate::LockManager::list),
//! [`inspect`](crate::LockManager::inspect), [`pause`](crate::LockManager::pause) and
//! [`force_release`](crate::LockManager::force_release).

pub(crate) mod check;
mod database;
mod force_release;
mod inspection;
mod listing;
mod overdue;
mod pause;
mod permits;
mod reading;
mod runs;

use std::sync::Arc;

use futures_util::future::join;

use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{MAX_PERMITS, NodeError};
use crate::quorum::Quorum;
use crate::telemetry::{log, report};

pub use check::{DownCause, Finding, FindingKind, Report, ServerReport, ServerState, Severity};
pub use database::{Cleared, WithDatabase};
pub use force_release::{ForceRelease, NodeRelease};
pub use inspection::{
    Doubt, Inspection, LockStatus, NodeInspection, Permit, ReceiptKind, StoredResult,
};
pub use listing::Listing;
pub(crate) use listing::list;
pub(crate) use overdue::first_overdue;
pub use pause::Pause;
pub(crate) use pause::{pause, resume};

pub use crate::node::{Run, RunOutcome};

const STOPPED: &str = "the lock manager has stopped";

/// Reads a lock's holder and the other state that the nodes store for its key.
///
/// Recent runs and permits are left out, because `repeat` may call this function for all its cron jobs at once, and
/// reading the permits takes about a thousand commands.
pub(crate) async fn inspect(quorum: &Arc<Quorum>, key: LockKey) -> Result<Inspection, LockError> {
    check_key(quorum, &key)?;
    let task_quorum = Arc::clone(quorum);
    let inspected = key.clone();
    let responses = responses_by_node(
        quorum,
        async move { task_quorum.inspect(&inspected, &[]).await },
    )
    .await;
    Ok(Inspection::new(key, quorum.majority(), responses))
}

/// Like [`inspect`], but also reads the key's recent runs and any pending run request.
pub(crate) async fn inspect_with_runs(
    quorum: &Arc<Quorum>,
    key: LockKey,
) -> Result<Inspection, LockError> {
    check_key(quorum, &key)?;
    // The task can only extrapolate from the last reading of a user's clock.
    quorum.context.wall_clock.now();
    let (task_quorum, job) = (Arc::clone(quorum), key.clone());
    let work = async move {
        let quorum = &*task_quorum;
        quorum.startup.finished().await;
        let request = async { quorum.reruns(&job).await.ok()?.remove(&job) };
        let read = reading::read(quorum, &job, vec![None; quorum.nodes().len()]);
        let (request, (mut lock, _)) = join(request, read).await;
        lock.add_request(request.map(|it| it.age), quorum.context.wall_clock.now());
        lock
    };
    match quorum.context.runtime.run_to_end(work).await {
        Some(lock) => Ok(lock),
        // This says for each node that the manager has stopped.
        None => inspect(quorum, key).await,
    }
}

/// Warns of a key that may be mistyped, before a pause or a request for a run that would then have no effect.
pub(crate) fn warn_if_unknown(lock: &Inspection) {
    if !lock.is_known() && lock.status() == LockStatus::Free {
        log!(
            warn,
            "the key of a pause or a request for a run is neither held nor a known job; check it and the prefix, because patterns are not expanded"
        );
    }
}

/// Implements [`LockManager::inspect`](crate::LockManager::inspect), which also reads the lock's permits.
pub(crate) async fn inspect_all(
    quorum: &Arc<Quorum>,
    key: LockKey,
) -> Result<Inspection, LockError> {
    let mut lock = inspect_with_runs(quorum, key).await?;
    let task_quorum = Arc::clone(quorum);
    let mut with_permits = lock.clone();
    let work = async move {
        permits::add(
            &task_quorum,
            &mut with_permits,
            1..MAX_PERMITS,
            &mut vec![None; task_quorum.nodes().len()],
        )
        .await;
        with_permits
    };
    let with_permits = quorum.context.runtime.run_to_end(work).await;
    Ok(with_permits.unwrap_or_else(|| {
        lock.permits_error = Some(STOPPED.into());
        lock
    }))
}

/// Implements [`LockManager::force_release_permit`](crate::LockManager::force_release_permit).
pub(crate) async fn force_release(
    quorum: &Arc<Quorum>,
    key: LockKey,
    permit: usize,
) -> Result<ForceRelease, LockError> {
    check_key(quorum, &key)?;
    let Some(index) = u16::try_from(permit).ok().filter(|it| *it < MAX_PERMITS) else {
        let last = MAX_PERMITS - 1;
        let reason = format!("there is no permit {permit}; use an index from 0 to {last}").into();
        return Err(LockError::InvalidCall { key, reason });
    };
    let task_quorum = Arc::clone(quorum);
    let taken = key.clone();
    let work = async move {
        let responses = task_quorum.force_release(&taken, index).await;
        let reached = responses.iter().filter(|response| response.is_ok()).count();
        report(move || {
            log!(
                debug,
                key = taken.as_str(),
                "force release requested for this key"
            );
            log!(warn, nodes = reached, "lock taken by force");
        });
        responses
    };
    let responses = responses_by_node(quorum, work).await;
    Ok(ForceRelease::new(key, permit, quorum.majority(), responses))
}

/// The kind of record that an operator wants to clear.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clear {
    LastRun,
    Result,
}

/// Implements [`LockManager::clear_last_run`](crate::LockManager::clear_last_run) and
/// [`LockManager::clear_result`](crate::LockManager::clear_result).
pub(crate) async fn clear(
    quorum: &Arc<Quorum>,
    what: Clear,
    key: LockKey,
) -> Result<(), LockError> {
    check_key(quorum, &key)?;
    // The task needs a fencing token, and can only extrapolate from the last reading of a user's clock.
    quorum.context.wall_clock.now();
    let task_quorum = Arc::clone(quorum);
    let cleared = key.clone();
    let work = async move {
        let mut result = match what {
            Clear::LastRun => task_quorum.clear_record(&cleared).await,
            Clear::Result => task_quorum.clear_result(&cleared).await,
        };
        if let Err(LockError::Busy {
            retry_after, votes, ..
        }) = &mut result
            && let Some(holder) = task_quorum.holder(&cleared, votes).await
        {
            *retry_after = holder.remaining.unwrap_or(*retry_after);
        }
        if result.is_ok() {
            report(move || match what {
                Clear::LastRun => {
                    log!(debug, key = cleared.as_str(), "cleared this job's last run");
                    log!(warn, "last run of a job cleared, so the job runs again");
                }
                Clear::Result => {
                    log!(debug, key = cleared.as_str(), "cleared this key's result");
                    log!(warn, "stored result cleared, so the function runs again");
                }
            });
        }
        result
    };
    let result = quorum.context.runtime.run_to_end(work).await;
    let stopped = || Err(LockError::no_quorum(&key, STOPPED, Vec::new()));
    result.unwrap_or_else(stopped)
}

fn check_key(quorum: &Quorum, key: &LockKey) -> Result<(), LockError> {
    match key.invalid_reason().or_else(|| quorum.reserved(key)) {
        None => Ok(()),
        Some(reason) => Err(LockError::invalid_key(key, reason)),
    }
}

/// Runs `work` on the manager's runtime and pairs each node's response with the node's name. The work continues even if
/// the caller is cancelled.
async fn responses_by_node<T: Send + 'static>(
    quorum: &Arc<Quorum>,
    work: impl Future<Output = Vec<Result<T, NodeError>>> + Send + 'static,
) -> Vec<(Arc<str>, Result<T, NodeError>)> {
    let runtime = &quorum.context.runtime;
    let responses = runtime.run_to_end(work).await.unwrap_or_default();
    let stopped = || Err(NodeError::unusable(STOPPED));
    let responses = responses.into_iter().chain(std::iter::repeat_with(stopped));
    let names = quorum.nodes().iter().map(|node| Arc::clone(node.name()));
    names.zip(responses).collect()
}
