//! The wait for [late responses](crate::quorum::late) to the release that stores a holder's own result.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Release, ReleaseCollector, Releasing};
use crate::quorum::replies::Inbox;

impl Release {
    /// Records that a later proposal of the result may free the lock from now on.
    pub(in crate::quorum) fn supersede(&self) {
        let owner = &self.0.collector.releasing.owner;
        owner.is_superseded.store(true, Ordering::Release);
    }
}

/// Postpones the release's retries until it is dropped.
#[derive(Debug)]
pub(in crate::quorum) struct LateWait(Arc<Inbox<ReleaseCollector>>);

impl LateWait {
    /// Must be called exactly once for each release of a holder's own result.
    pub(in crate::quorum) fn of(release: &Release) -> Self {
        Self(Arc::clone(&release.0))
    }

    /// Waits until the release is decided, or a retry is more promising than the outstanding responses.
    pub(in crate::quorum) async fn run(self) {
        let Releasing { quorum, owner, .. } = &self.0.collector.releasing;
        self.0.wait_for_decision().await;
        // A node that has rejected the result or failed can still accept the next proposal.
        let can_vote = |_: &_| true;
        let may_wait = || !quorum.context.lifecycle.is_stopped();
        quorum
            .wait_for_late_responses(&self.0, &owner.key, can_vote, may_wait)
            .await;
    }
}

impl Drop for LateWait {
    fn drop(&mut self) {
        ReleaseCollector::end_wait(&self.0);
    }
}
