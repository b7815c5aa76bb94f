//! What `repeat` does while a job's database is down. For a limited *hold-up time*, that job holds up the later jobs in
//! the closure. Afterwards, it is skipped so that they can overtake it.

use std::collections::HashMap;
use std::time::Instant;

use super::feedback::{JobId, JobReport};
use super::plan::Planners;

#[derive(Default)]
pub(super) struct DatabaseOutage {
    /// The end of the current outage's hold-up time.
    hold_up_end: Option<Instant>,
    /// How many jobs the previous call reached, while later jobs are overtaking.
    reached_jobs: usize,
}

/// A call of the closure in which a job found its database down.
#[derive(Clone, Copy)]
pub(super) struct AffectedCall {
    /// When the first such job got its lock.
    since: Instant,
    reached_jobs: usize,
    has_failed: bool,
}

impl AffectedCall {
    pub(super) fn find(reports: &HashMap<JobId, JobReport>, has_failed: bool) -> Option<Self> {
        let waiting = reports.values().filter(|it| it.waits_for_database());
        Some(Self {
            since: waiting.map(|it| it.at).min()?,
            reached_jobs: reports.len(),
            has_failed,
        })
    }
}

impl DatabaseOutage {
    /// Adjusts the jobs' retry delays after a call. Returns whether to call again at once, so that later jobs can overtake.
    pub(super) fn update(
        &mut self,
        call: Option<AffectedCall>,
        planners: &mut Planners,
        now: Instant,
    ) -> bool {
        self.update_hold_up(call, planners);
        if self.hold_up_end.is_some_and(|end| now < end) {
            // Without its retry delay, the failing job is retried instead of skipped, which keeps the jobs in order.
            for plan in planners.values_mut() {
                plan.hold.retry.take_if(|delay| delay.forces_skip);
            }
            self.reached_jobs = 0;
            return false;
        }

        if let Some(call) = call.filter(|call| self.has_made_progress(call)) {
            self.reached_jobs = call.reached_jobs;
            return true;
        }

        // No job is left to overtake, so the failing jobs are no longer skipped on their behalf.
        self.reached_jobs = 0;
        for delay in planners.values_mut().flat_map(|it| &mut it.hold.retry) {
            delay.forces_skip = false;
        }
        false
    }

    /// All jobs share one hold-up time, because separate ones would add up. It starts when the failing job got its lock,
    /// because waiting for a connection also delays the later jobs.
    fn update_hold_up(&mut self, call: Option<AffectedCall>, planners: &Planners) {
        let is_down = planners.values().any(|it| it.is_database_down);
        let end = || {
            let shortest = planners.values().map(|it| it.max_hold_up).min()?;
            call?.since.checked_add(shortest)
        };
        self.hold_up_end = self.hold_up_end.or_else(end).filter(|_| is_down);
    }

    /// Whether the call failed, but reached more jobs than the previous one. Without this condition, a job whose key
    /// changes with each call would cause a busy loop.
    fn has_made_progress(&self, call: &AffectedCall) -> bool {
        call.has_failed && call.reached_jobs > self.reached_jobs
    }
}
