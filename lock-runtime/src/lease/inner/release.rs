//! Ends a lease, and passes each of its locks on to the nodes or to the next caller in this process.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{LeaseInner, State};
use crate::key::PerKey;
use crate::lease::result::FreshResult;
use crate::local_queue::{Turn, handover};
use crate::quorum::expiry::End;
use crate::quorum::{Grant, Release, Schedule};

impl LeaseInner {
    /// Releases the locks, or hands a single lock to the next local caller. The release also stores any result or
    /// last-run record on the nodes. Only the first call has an effect.
    pub(crate) fn release(&self) -> PerKey<Release> {
        // After a fork, the lock belongs to the parent process, and a mutex may stay locked forever in the child.
        if self.is_released.swap(true, Ordering::AcqRel) || self.quorum.runtime.was_forked() {
            return PerKey::new();
        }
        let deadline = self.deadline();
        let is_held = deadline.is_some();
        if let Some(deadline) = deadline
            && !self.options.redis_is_optional
        {
            self.tenure.last_deadline.get_or_init(|| deadline);
        }
        let mut state = std::mem::take(&mut *self.state());
        self.renewer.remove(self.ticket);
        if self.tenure.expiry.set_end(End::Released) {
            self.record_end(End::Released);
        }
        self.ended.notify_waiters();
        if self.leaves_mark() && !self.has_succeeded.load(Ordering::Acquire) {
            self.report_doubt("the function has passed its point of no return, and has no result");
        }
        if let Some(result) = state.result.take() {
            self.release_with_result(&mut state, *result, is_held);
            return PerKey::new();
        }
        self.release_grants(&mut state, is_held)
    }

    /// Stores the result with the release of its lock. Any other locks are released when `state` is dropped.
    fn release_with_result(&self, state: &mut State, result: FreshResult, is_held: bool) {
        let Some((turn, mut grant)) = state.grants.pop() else {
            return;
        };
        // The result's retries are timed by the lock's expiry, which each renewal has moved.
        grant.sent = state.confirmed_at.unwrap_or(grant.sent);
        grant.released_by = is_held.then(|| self.tenure.clone());
        result.store(self, turn, grant, is_held);
    }

    /// Releases or hands over each lock, with a last-run record if a job has succeeded.
    fn release_grants(&self, state: &mut State, is_held: bool) -> PerKey<Release> {
        let success = self.options.schedule.filter(|_| self.job_has_succeeded());
        if success.is_some() {
            self.metrics.succeeded(Duration::ZERO);
        }
        let is_alone = state.grants.len() == 1 && success.is_none();
        let may_hand_over = is_held && state.failed_renewal.is_empty() && is_alone;
        let releases = state.grants.drain(..).filter_map(|(turn, mut grant)| {
            if !grant.was_granted {
                self.drop_ungranted(turn, grant, success);
                return None;
            }
            if let Some(schedule) = success {
                grant.succeed(schedule);
            }
            grant.releases_in_background = self.options.releases_in_background;
            grant.released_by = is_held.then(|| self.tenure.clone());
            match turn {
                Some(turn) if may_hand_over => handover::hand_over_or_release(turn, grant),
                Some(turn) => Some(handover::release(turn, grant)),
                None => Some(grant.release()),
            }
        });
        releases.collect()
    }

    /// Ends a lock that the nodes did not grant (`redis = optional`). There is no release to wait for and no handover.
    fn drop_ungranted(&self, turn: Option<Turn>, grant: Grant, success: Option<Schedule>) {
        if let Some(schedule) = success {
            self.quorum.record_later(grant.key.clone(), schedule);
        }
        drop((grant, turn));
    }
}
