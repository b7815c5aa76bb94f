//! Stores the last-run records of runs that committed to the database while the nodes were unreachable, so that no
//! service replica reports those runs as missed.
//!
//! The records are written without the lock, because a call for the next tick would find it busy and skip its run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::key::LockKey;
use crate::node::{LockOwner, StoredRecord, StoredValue, latest};
use crate::quorum::{Grant, Quorum};
use crate::schedule::Schedule;
use crate::util::mutex::Locked;

/// The maximum number of jobs with an undelivered record. Beyond that, the nodes learn of a run only when a later call
/// finds its idempotency record.
const MAX_LATE_RECORDS: usize = 16_384;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The nominal lock TTL of the release that carries a record. A failed release is retried for a few times this long.
const RELEASE_TTL: Duration = Duration::from_secs(1);

/// The latest undelivered run of each job, or `None` if there are no runs and no delivery task.
#[derive(Debug, Default)]
pub(in crate::quorum) struct LateRecords(Mutex<Option<BTreeMap<LockKey, Run>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    schedule: Schedule,
    ended: Instant,
    /// A fencing token drawn when the run ended, so that a later clearing has a larger one.
    token: u64,
}

impl Quorum {
    /// Queues the last-run record of a job with `redis = optional` that succeeded without the Redis lock, or whose
    /// release was not confirmed. The record is delivered when the nodes recover, unless the manager stops first.
    pub(crate) fn record_later(self: &Arc<Self>, key: LockKey, schedule: Schedule) {
        // Skip in-memory nodes, which never recover from being unavailable.
        let Some(fence) = self
            .fences
            .propose(1)
            .filter(|_| !self.context.runtime.follows_caller)
        else {
            return;
        };
        let ended = self.context.now();
        let token = fence.token();
        let mut state = self.late_records.0.locked();
        let has_task = state.is_some();
        let runs = state.get_or_insert_default();
        let has_room = runs.len() < MAX_LATE_RECORDS;
        if runs.get(&key).map_or(has_room, |run| {
            run.schedule.job().tick < schedule.job().tick
        }) {
            runs.insert(
                key,
                Run {
                    schedule,
                    ended,
                    token,
                },
            );
        }
        drop(state);
        if !has_task {
            self.context.runtime.spawn(deliver(Arc::downgrade(self)));
        }
    }

    /// Stores the run's record. Returns true if a majority has it, or if it is superseded, cleared or expired.
    async fn store_run(self: &Arc<Self>, key: &LockKey, run: Run) -> bool {
        let states = self.inspect(key, &[]).await;
        let states = states
            .iter()
            .flatten()
            .filter(|state| state.abstains.is_none());
        if states.clone().count() < self.majority() {
            return false;
        }
        let job = run.schedule.job();
        let records = states.filter_map(|state| state.record.as_ref());
        let (cleared, _) = latest(records.clone());
        let left = job.retention.saturating_sub(self.context.since(run.ended));
        let is_known = records.filter(|stored| job.is_done(stored)).count() >= self.majority();
        if is_known || cleared >= run.token || left.is_zero() {
            return true;
        }
        let stored = |owner| {
            let record = run
                .schedule
                .record(None, Duration::ZERO, (cleared, run.token), owner);
            StoredRecord {
                record: Arc::new(record),
                left,
            }
        };
        self.send_record(key, stored).await
    }

    /// Sends a record to all nodes, without the lock. Returns whether a majority has confirmed it.
    pub(super) async fn send_record(
        self: &Arc<Self>,
        key: &LockKey,
        stored: impl FnOnce(LockOwner) -> StoredRecord,
    ) -> bool {
        let Ok(mut grant) = Grant::without_nodes(self, key, RELEASE_TTL) else {
            return false;
        };
        grant.store_on_release(StoredValue::Run(stored(grant.owner.token.owner())));
        grant.release().confirmed().await.is_ok()
    }
}

async fn deliver(quorum: Weak<Quorum>) {
    let is_running = |quorum: &Arc<Quorum>| !quorum.context.lifecycle.is_stopped();
    while let Some(quorum) = quorum.upgrade().filter(is_running) {
        let has_runs = {
            let mut state = quorum.late_records.0.locked();
            state.take_if(|runs| runs.is_empty());
            state.is_some()
        };
        if !has_runs {
            return;
        }
        if quorum.is_ready().await {
            let runs = quorum.late_records.0.locked().clone().unwrap_or_default();
            for (key, run) in runs {
                if !quorum.context.lifecycle.is_stopped()
                    && quorum.store_run(&key, run).await
                    && let Some(runs) = &mut *quorum.late_records.0.locked()
                    && runs.get(&key) == Some(&run)
                {
                    runs.remove(&key);
                }
            }
        }
        drop(quorum);
        sleep(RETRY_INTERVAL).await;
    }
}
