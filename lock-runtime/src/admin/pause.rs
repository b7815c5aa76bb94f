//! Pauses and resumes a lock.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::{NO_PERMITS, by_node, check_key, inspect, warn_if_unknown};
use crate::error::{LockError, NodeVote};
use crate::key::LockKey;
use crate::node::PauseChange;
use crate::quorum::Quorum;
use crate::telemetry::log;

const MAX_PAUSE: Duration = Duration::from_hours(30 * 24);

/// The result of [`LockManager::pause`](crate::LockManager::pause) or [`resume`](crate::LockManager::resume).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Pause {
    /// The time until the pause ends. After `pause`, that is on a majority, and can be later than requested. After `resume`,
    /// it is on all nodes that responded, and `None` if none of them has a pause.
    pub remaining: Option<Duration>,
    /// The nodes that were not changed, with their reasons. They are a minority.
    pub failed_nodes: Vec<NodeVote>,
}

/// Implements [`LockManager::pause`](crate::LockManager::pause).
pub(crate) async fn pause(
    quorum: &Arc<Quorum>,
    key: LockKey,
    time: Duration,
) -> Result<Pause, LockError> {
    if time <= MAX_PAUSE {
        warn_if_unknown(&inspect(quorum, key.clone(), NO_PERMITS, None).await?);
    }
    pause_known(quorum, key, time).await
}

/// Pauses a key without inspecting it first.
pub(crate) async fn pause_known(
    quorum: &Arc<Quorum>,
    key: LockKey,
    time: Duration,
) -> Result<Pause, LockError> {
    if time > MAX_PAUSE {
        let reason = "a pause lasts at most 30 days; use a shorter one, and repeat it";
        return Err(LockError::invalid_call(&key, reason));
    }
    let pause = change(quorum, &key, PauseChange::Set, time).await?;
    log!(debug, key = key.as_str(), "paused this key");
    log!(warn, time = ?pause.remaining.unwrap_or(time), "lock paused");
    Ok(pause)
}

/// Implements [`LockManager::resume`](crate::LockManager::resume).
pub(crate) async fn resume(quorum: &Arc<Quorum>, key: LockKey) -> Result<Pause, LockError> {
    let pause = change(quorum, &key, PauseChange::Shorten, Duration::ZERO).await?;
    if let Some(remaining) = pause.remaining {
        log!(debug, key = key.as_str(), "resumed this key");
        log!(warn, ?remaining, "lock resumed, so its pause ends soon");
    }
    Ok(pause)
}

async fn change(
    quorum: &Arc<Quorum>,
    key: &LockKey,
    change: PauseChange,
    time: Duration,
) -> Result<Pause, LockError> {
    check_key(quorum, key)?;
    if quorum.context.risks.has_no_redis {
        let reason = "a pause needs Redis, but the lock node is `none`; stop the replicas instead";
        return Err(LockError::invalid_call(key, reason));
    }
    let (task_quorum, task_key) = (Arc::clone(quorum), key.clone());
    let work = async move { task_quorum.pause(&task_key, change, time).await };

    let responses = by_node(quorum, quorum.context.runtime.run_to_end(work).await);
    let errors = responses.iter().map(|(_, it)| it.as_ref().err());
    let (has_quorum, failed_nodes) = quorum.count_failures(errors);
    if !has_quorum {
        let reason = "too few lock nodes were changed, so it is not known whether it is paused; pause or resume again";
        return Err(LockError::no_quorum(key, reason, failed_nodes));
    }
    let holders = responses.into_iter().filter_map(|(_, it)| it.ok()?);
    let pauses = holders.filter(|holder| holder.owner.is_pause());
    let mut times: Vec<_> = pauses.filter_map(|pause| pause.remaining).collect();
    times.sort_by_key(|time| Reverse(*time));
    let last = match change {
        PauseChange::Set => times.get(quorum.majority() - 1),
        PauseChange::Shorten => times.first(),
    };
    Ok(Pause {
        remaining: last.copied(),
        failed_nodes,
    })
}
