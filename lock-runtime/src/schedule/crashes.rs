//! The rule that delays a job whose runs keep ending with their process, so that it cannot kill every replica.

use std::time::{Duration, SystemTime};

use crate::error::LastRun;
use crate::node::{Run, RunOutcome};
use crate::util::hash::stable_hash;
use crate::util::wall_clock::span;

/// How many crashes in a row are taken over at once.
pub(crate) const FREE_CRASHES: usize = 2;

/// The shortest time from the start of each further crashed run until the next run. The last one repeats.
const DELAYS: [Duration; 3] = [
    Duration::from_mins(1),
    Duration::from_mins(4),
    Duration::from_mins(16),
];

/// Consecutive crashes, and the delay that they cause.
pub(crate) struct Crashes<'a> {
    pub(crate) count: usize,
    pub(crate) latest: &'a Run,
    /// The rest of the delay. It is at most the whole delay, even if the clock of the latest run was ahead.
    pub(crate) left: Duration,
}

impl<'a> Crashes<'a> {
    /// Returns the latest runs since the last success, for as long as they did not finish.
    pub(crate) fn in_a_row(
        runs: &'a [Run],
        success: Option<&LastRun>,
        now: SystemTime,
    ) -> &'a [Run] {
        let is_unfinished =
            |run: &&Run| matches!(run.outcome, RunOutcome::Running | RunOutcome::DidNotFinish);
        let since = Run::since_success(runs, success, now);
        &since[..since.iter().take_while(is_unfinished).count()]
    }

    /// Returns `None` if the job may run now. `runs` has the newest first, and none of them may still be running. A request
    /// for a run at `requested_at` lifts the delay until the next run starts.
    pub(crate) fn find(
        runs: &'a [Run],
        success: Option<&LastRun>,
        requested_at: Option<SystemTime>,
        now: SystemTime,
    ) -> Option<Self> {
        let since = Self::in_a_row(runs, success, now);
        let count = since.len();
        let step = count.checked_sub(FREE_CRASHES + 1)?.min(DELAYS.len() - 1);

        let latest = since.first()?;
        let left = lengthened(DELAYS[step], latest).saturating_sub(span(latest.started, now));
        let is_requested = requested_at.is_some_and(|it| latest.started < it);
        (!left.is_zero() && !is_requested).then_some(Self {
            count,
            latest,
            left,
        })
    }
}

/// Adds up to half of `delay`, so that jobs which one crash has killed do not start together again. The amount depends only on
/// the `crashed` run, so all replicas and `lockctl` agree on it.
fn lengthened(delay: Duration, crashed: &Run) -> Duration {
    let hash = stable_hash(&crashed.owner.to_string(), "");
    delay + Duration::from_secs(hash % (delay.as_secs() / 2))
}
