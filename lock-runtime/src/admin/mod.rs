//! Types for diagnosing and repairing locks.
//!
//! They are returned by [`check`](crate::LockManager::check), [`list`](crate::LockManager::list),
//! [`inspect`](crate::LockManager::inspect), [`pause`](crate::LockManager::pause) and
//! [`force_release`](crate::LockManager::force_release).

pub(crate) mod check;
mod database;
mod derive;
mod display;
mod force_release;
mod inspection;
mod listing;
mod pause;
mod permits;
mod reading;
mod status;

use std::ops::Range;
use std::sync::Arc;

use crate::database::receipt::Stored;
use crate::error::{LastRun, LockError};
use crate::key::LockKey;
use crate::node::{MAX_PERMITS, NodeError};
use crate::quorum::Quorum;
use crate::telemetry::{log, report};

pub use check::{DownCause, Finding, FindingKind, Report, ServerReport, ServerState, Severity};
pub use database::{Cleared, WithDatabase};
pub use force_release::{ForceRelease, NodeRelease};
pub use inspection::{
    Announcement, Doubt, Inspection, NodeInspection, Permit, ReceiptKind, StoredResult,
};
pub use listing::Listing;
pub(crate) use listing::list;
pub use pause::Pause;
pub(crate) use pause::{pause, pause_known, resume};
pub use status::LockStatus;

pub use crate::node::{Run, RunOutcome};

use reading::Reading;

const STOPPED: &str = "the lock manager has stopped";

/// Reads no more than `repeat` needs, because it may call this function for all its cron jobs at once.
pub(crate) async fn status_and_last_run(
    quorum: &Arc<Quorum>,
    key: &LockKey,
) -> (LockStatus, Option<LastRun>) {
    let (task_quorum, key) = (Arc::clone(quorum), key.clone());
    let work = async move { task_quorum.inspect(&key, &[]).await };
    let states = quorum.context.runtime.run_to_end(work).await;
    let reading = Reading::of(by_node(quorum, states));
    (LockStatus::of(&reading.nodes), reading.last_run())
}

/// The permits that an inspection reads. Reading them takes about a thousand commands.
pub(crate) const OTHER_PERMITS: Range<u16> = 1..MAX_PERMITS;
pub(crate) const NO_PERMITS: Range<u16> = 0..0;

/// Implements [`LockManager::inspect`](crate::LockManager::inspect). `receipt` is the key's record in the database.
pub(crate) async fn inspect(
    quorum: &Arc<Quorum>,
    key: LockKey,
    permits: Range<u16>,
    receipt: Option<Stored>,
) -> Result<Inspection, LockError> {
    check_key(quorum, &key)?;
    let runtime = &quorum.context.runtime;
    let work = reading::with_request(Arc::clone(quorum), key.clone());
    let mut reading = runtime.run_to_end(work).await;
    let now = quorum.context.wall_clock.now();
    if let Some(mut read) = reading.take_if(|_| !permits.is_empty()) {
        let (quorum, key) = (Arc::clone(quorum), key.clone());
        let work = async move {
            let failed = &mut vec![None; quorum.nodes().len()];
            permits::add(&quorum, &key, &mut read, permits, failed).await;
            read
        };
        reading = runtime.run_to_end(work).await;
    }
    let mut reading = reading.unwrap_or_else(|| Reading {
        permits_error: Some(STOPPED.into()),
        ..Reading::of(by_node(quorum, None))
    });
    reading.receipt = receipt;
    Ok(reading.derive(key, now, !quorum.context.is_in_memory))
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
    let responses = quorum.context.runtime.run_to_end(work).await;
    Ok(ForceRelease::new(key, permit, by_node(quorum, responses)))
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
    // The task needs the time for a fencing token.
    quorum.context.wall_clock.refresh();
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

/// Pairs each node's response with the node's name. There are no `responses` if the manager has stopped.
fn by_node<T>(
    quorum: &Quorum,
    responses: Option<Vec<Result<T, NodeError>>>,
) -> Vec<(Arc<str>, Result<T, NodeError>)> {
    let stopped = std::iter::repeat_with(|| Err(NodeError::unusable(STOPPED)));
    let responses = responses.into_iter().flatten().chain(stopped);
    let names = quorum.nodes().iter().map(|node| Arc::clone(node.name()));
    names.zip(responses).collect()
}
