//! Decides how long after a due time a replica calls its `cron` job, and so which replica goes first.
//!
//! The delay is at most one second, or a sixtieth of a catch-up window under a minute. A replica whose run has failed
//! goes last. Jobs in one closure share their delay, so only jobs with their own `repeat` spread over the replicas.

use std::time::{Duration, SystemTime};

use super::feedback::JobReport;
use crate::acquire::TAKEOVER_TIME;
use crate::context::Context;
use crate::schedule::CatchUpWindow;
use crate::util::time::between;
use crate::util::wall_clock::{after, span};

const MAX_DELAY: Duration = Duration::from_secs(1);

/// Returns the longest random delay between the due time and the call of `repeat`. A manager for tests stays exact.
pub(in crate::jobs) fn longest_delay(window: CatchUpWindow, context: &Context) -> Duration {
    if context.test_mode.is_some() {
        return Duration::ZERO;
    }
    MAX_DELAY.min(span(window.due, window.closes) / 60)
}

/// A part of the longest delay. It is random, or the replica with the earliest clock would get every job.
///
/// All jobs of a closure share one, because the earliest of several would again be close to the due time.
#[derive(Clone, Copy)]
pub(super) struct Delay(f64);

impl Delay {
    pub(super) fn random() -> Self {
        Self(between(Duration::ZERO, Duration::from_secs(1)).as_secs_f64())
    }

    /// Returns when to call the job for the due time `due`.
    pub(super) fn after(self, report: &JobReport, due: SystemTime) -> SystemTime {
        let window = open_window(report, due);
        let longest = window.map(|it| longest_delay(it, &report.manager.context));
        after(due, longest.unwrap_or_default().mul_f64(self.0))
    }
}

/// Returns how long after `from` a replica whose run failed waits for the others to go first. That is the rest of their
/// longest delay, and then at most half the remaining catch-up window, so that a lone replica does not miss the run.
pub(super) fn head_start(report: &JobReport, from: SystemTime) -> Duration {
    open_window(report, from).map_or(TAKEOVER_TIME, |window| {
        let last_start = after(window.due, longest_delay(window, &report.manager.context));
        span(from, last_start) + TAKEOVER_TIME.min(span(from, window.closes) / 2)
    })
}

/// Returns how long after the end of `window` a replica that has used up its attempts waits, if the next window opens at
/// that moment and the others delay their calls.
pub(super) fn wait_after(report: &JobReport, window: CatchUpWindow) -> Option<Duration> {
    let next = open_window(report, window.closes)?;
    let is_delayed = !longest_delay(next, &report.manager.context).is_zero();
    is_delayed.then(|| head_start(report, next.due))
}

fn open_window(report: &JobReport, time: SystemTime) -> Option<CatchUpWindow> {
    let window = report.plan.timetable()?.at(time)?;
    window.is_open(time).then_some(window)
}

#[cfg(test)]
#[cfg(feature = "cron")]
mod tests;
