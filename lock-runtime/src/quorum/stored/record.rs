//! Stores and clears the last-run record of a job.
//!
//! An operator can clear the last run. Deleting the records would not be enough, because an unreachable node keeps its
//! copy. A *clearing* therefore acts like a run: it acquires the lock and stores an empty record. Its fencing token is
//! larger than those of all earlier runs, which invalidates them (see [`rules::done`](crate::quorum::rules::done)).
//!
//! A record is sent to all nodes, including those that did not grant the lock, and a delayed release never overwrites a
//! newer record. [`job_round`](super::job_round) describes how a later caller finds it.

use std::sync::Arc;
use std::time::Duration;

use super::Found;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{
    Header, Job, LockOwner, Lookup, Order, Record, RecordValidity, RunsUpdate, StoredRecord,
    StoredValue,
};
use crate::quorum::rules::fence::Block;
use crate::quorum::{Grant, Quorum};
use crate::schedule::{Schedule, TICK_RETENTION};

impl Grant {
    /// The job's last successful run at the time the lock was granted.
    pub(crate) fn last_run(&self) -> Option<&StoredRecord> {
        match &self.found {
            Found::Job { last_run, .. } => last_run.as_ref(),
            _ => None,
        }
    }

    /// Marks the run as successful, so that the release stores its last-run record.
    pub(crate) fn succeed(&mut self, schedule: Schedule) {
        let run = self.quorum.context.since(self.sent);
        let cleared = match self.found {
            Found::Job { cleared, .. } => cleared,
            _ => 0,
        };
        let tokens = (cleared, self.last_fencing_token());
        let owner = self.owner.token.owner();
        let record = schedule.record(self.last_run(), run, tokens, owner);
        self.store_on_release(StoredValue::Run(StoredRecord::new(record)));
    }

    /// Makes the release store an empty record, which clears the last run.
    fn clear(&mut self) {
        let replaced = self.last_run().map_or(Duration::ZERO, |run| run.left);
        self.store_on_release(StoredValue::Run(StoredRecord::new(Record::empty(
            self.last_fencing_token(),
            replaced,
        ))));
    }

    /// The last fencing token of the reserved block, which is the one that the nodes store, or 0 without a block.
    fn last_fencing_token(&self) -> u64 {
        self.fence.map_or(0, Block::last)
    }
}

impl Record {
    /// Builds the empty record that clears all runs before `token`. It outlives the records that it replaces, whose
    /// remaining TTL is `replaced`, because an unreachable node may still have them.
    pub(in crate::quorum) fn empty(token: u64, replaced: Duration) -> Self {
        let retention = TICK_RETENTION.saturating_add(replaced);
        Self {
            order: Order::of_clearing(token),
            after_begin: retention,
            after_success: retention,
            every: Duration::ZERO,
            next_due: 0,
            owner: LockOwner(Box::default()),
        }
    }
}

impl Quorum {
    /// Clears the last run on a majority of the nodes. Fails with `Busy` while the job holds its lock.
    pub(crate) async fn clear_record(self: &Arc<Self>, key: &LockKey) -> Result<(), LockError> {
        let job = Job {
            tick: 0,
            validity: RecordValidity::Never,
            is_timestamp: false,
            retention: Duration::ZERO,
        };
        let mut grant = self.acquire_to_clear(key, Lookup::Job(job)).await?;
        if let Some(last) = grant.last_run() {
            self.confirm_success(key, last);
        }
        grant.clear();
        let cleared = grant.release().confirmed().await;
        cleared.map_err(|unconfirmed| {
            let reason =
                "too few lock nodes have confirmed that the last run is cleared; try again";
            LockError::no_quorum(key, reason, unconfirmed.votes)
        })
    }

    /// Marks the run of a record that is about to be cleared as a success, in case its end was not written. The header keeps
    /// an inner job's earlier failures from showing again.
    fn confirm_success(self: &Arc<Self>, key: &LockKey, last: &StoredRecord) {
        let update = RunsUpdate {
            success: Some(last.record.owner.clone()),
            header: Some(Header::after(Some(&last.record.owner))),
            ttl: last.left,
            ..RunsUpdate::default()
        };
        self.update_runs(key, &update, self.context.lifecycle.unreported_runs.guard());
    }
}
