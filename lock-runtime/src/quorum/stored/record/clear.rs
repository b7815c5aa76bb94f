//! Clears the last run of a job, so that the job runs again.
//!
//! A node that is away keeps its record, so it is not enough to delete records. Instead, the clearing is a run of its
//! own: it acquires the lock, and leaves an empty record. Its fencing token is larger than those of all earlier runs. So
//! these do not count any more (see [`rules::done`](crate::quorum::rules::done)). A later caller that finds such a record clears
//! it there too.

use std::sync::Arc;
use std::time::Duration;

use super::TICK_LIFE;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{
    Action, Counts, Job, Kept, KeptRecord, LockOwner, Lookup, Order, Ownership, Record, Request,
};
use crate::quorum::Quorum;
use crate::quorum::replies::{Count, Inbox};
use crate::quorum::round::Round;
use crate::quorum::rules::done::{is_outdated, last_cleared};
use crate::quorum::verdict::known;

impl Record {
    /// What a clearing with this fencing token leaves. It outlives the records that it replaces, which a node that is away
    /// may still have. `replaced`: how long they live.
    pub(super) fn empty(token: u64, replaced: Duration) -> Self {
        let life = TICK_LIFE.saturating_add(replaced);
        Self {
            order: Order::of_clearing(token),
            after_begin: life,
            after_success: life,
            every: Duration::ZERO,
            owner: LockOwner(Box::default()),
        }
    }
}

impl Quorum {
    /// Clears the last run on a majority of the nodes, or returns an error. The job must not be running.
    pub(crate) async fn clear_record(
        self: &Arc<Self>,
        key: &LockKey,
        max_ttl: Duration,
    ) -> Result<(), LockError> {
        let job = Job {
            tick: 0,
            counts: Counts::Never,
            is_time: false,
            life: Duration::ZERO,
        };
        let mut grant = self
            .acquire_to_clear(key, max_ttl, Lookup::Job(job))
            .await?;
        grant.clear();
        let cleared = grant.release().confirmed().await;
        cleared.map_err(|unconfirmed| {
            let reason =
                "too few lock nodes have confirmed that the last run is cleared; try again";
            LockError::no_quorum(key, reason, unconfirmed.votes)
        })
    }
}

impl Round {
    /// Clears records that were cleared while their node was away, and asks these nodes again. Returns whether there
    /// were any.
    pub(crate) async fn clear_outdated(&self) -> bool {
        if !matches!(self.wanted.lookup, Some(Lookup::Job(_))) {
            return false;
        }
        let (last, outdated) = self.read(|replies| {
            let last = last_cleared(known(replies));
            let outdated = known(replies).map(|node| is_outdated(node, last));
            (last, outdated.collect::<Vec<_>>())
        });
        if !outdated.contains(&true) {
            return false;
        }
        let quorum = &self.grant.quorum;
        // This token owns no lock, so no lock is released.
        let Ok(token) = quorum.tokens.fresh(None) else {
            return false;
        };
        let owner = Ownership::new(Arc::clone(&self.grant.owner.key), token);
        let action = Action::Release {
            keep: None,
            was_held: false,
            is_retry: true,
            record: Some(Kept::Run(KeptRecord::new(Record::empty(
                last,
                Duration::ZERO,
            )))),
        };
        let request = Request::new(&owner, action, quorum.deadline());
        let needs_all: Count = |_| false;
        let inbox = Inbox::new(quorum.nodes.len(), needs_all);
        inbox.send(&quorum.nodes, &request, |node, _| outdated[node]);
        inbox.all().await;
        self.ask(|node| outdated[node]);
        true
    }
}
