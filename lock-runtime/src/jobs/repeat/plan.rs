//! When one job needs the next call.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::time::sleep;

use super::missed::Missed;
use crate::error::LockError;
use crate::jobs::reports::{JobReport, Pause};
use crate::key::LockKey;
use crate::manager::ManagerInner;
use crate::node::{EARLY_DIVISOR, Kept};
use crate::quorum::{NotAcquired, Schedule};
use crate::util::fmt::Utc;
use crate::util::time::Backoff;
use crate::util::wall_clock::{after, span};

/// The pauses in an outage.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(10))
}

/// The reason for the next call.
pub(super) enum Wake {
    Due(SystemTime),
    At(Instant),
    Free(LockKey),
}

impl Wake {
    pub(super) async fn wait(self, manager: Arc<ManagerInner>) {
        match self {
            Self::Due(time) => manager.quorum.wall_clock.sleep_until(time).await,
            Self::At(at) => sleep(at.saturating_duration_since(manager.quorum.runtime.now())).await,
            Self::Free(key) => manager.acquirer.until_free(&key).await,
        }
    }
}

/// The failed runs of this replica, for one due time or period.
struct Failures {
    schedule: Schedule,
    count: u32,
    /// The end of `catch_up` or of the period.
    end: Instant,
}

pub(super) struct Plan {
    pub(super) pause: Option<Pause>,
    /// How many calls in a row have not reached the job.
    pub(super) unreached: u32,
    failures: Option<Failures>,
    missed: Missed,
    backoff: Backoff,
    is_announced: bool,
}

impl Plan {
    pub(super) fn new() -> Self {
        Self {
            pause: None,
            unreached: 0,
            failures: None,
            missed: Missed::default(),
            backoff: backoff(),
            is_announced: false,
        }
    }

    /// `failure`: the error or the panic of the closure.
    pub(super) async fn update(
        &mut self,
        report: &JobReport,
        attempts: u32,
        failure: Option<&str>,
    ) -> Wake {
        let wake = self.next_call(report, attempts, failure).await;
        self.announce(report, wake.as_ref());
        if wake.is_some() {
            self.backoff = backoff();
        }
        wake.unwrap_or_else(|| self.back_off(report))
    }

    /// `None`: an outage or a wrong clock, which is in the log already.
    async fn next_call(
        &mut self,
        report: &JobReport,
        attempts: u32,
        failure: Option<&str>,
    ) -> Option<Wake> {
        let schedule = report.options.schedule?;
        let is_running = self.missed.check(report).await.ok()?;
        let clock = &report.manager.quorum.wall_clock;
        Some(match (&report.acquired, schedule) {
            (Ok((lease, _)), _) if !lease.has_succeeded() => {
                let inner = lease.inner_jobs.unfinished();
                let inner =
                    inner.map(|name| format!("the job `{name}` inside it has not finished"));
                self.failed(report, schedule, attempts, failure.or(inner.as_deref()))
            }
            (Ok((_, last)), Schedule::Every(every)) => {
                self.failures = None;
                Wake::At(later(
                    report.at,
                    Schedule::rest_of_period(every, last.as_ref()),
                ))
            }
            (Err(NotAcquired::Done(Kept::Run(last))), Schedule::Every(every)) => {
                self.failures = None;
                Wake::At(later(
                    report.at,
                    last.until(every).max(every / EARLY_DIVISOR),
                ))
            }
            (Ok(_) | Err(NotAcquired::Done(_)), Schedule::Cron(window)) => Wake::Due(window.next),
            (Err(NotAcquired::Refused(error)), _) if error.is_busy() || is_running => {
                Wake::Free(report.options.first_key())
            }
            (Err(NotAcquired::Refused(LockError::NotDue { .. })), Schedule::Cron(window))
                if clock.now() >= window.closes =>
            {
                Wake::Due(window.next)
            }
            (Err(NotAcquired::Refused(LockError::NotDue { due_in, .. })), _) => {
                Wake::At(later(report.at, *due_in))
            }
            _ => return None,
        })
    }

    fn failed(
        &mut self,
        report: &JobReport,
        schedule: Schedule,
        attempts: u32,
        failure: Option<&str>,
    ) -> Wake {
        let quorum = &report.manager.quorum;
        let now = quorum.runtime.now();
        let earlier = self
            .failures
            .take()
            .filter(|earlier| earlier.schedule == schedule);
        let (earlier, end) = match schedule {
            Schedule::Cron(window) => (earlier, later(now, quorum.wall_clock.until(window.closes))),
            Schedule::Every(every) => match earlier {
                Some(Failures { end, .. }) if report.at < end => (earlier, end),
                _ => (None, later(report.at, every)),
            },
            Schedule::Tick(_) => (None, now),
        };
        let attempt = earlier.map_or(0, |earlier| earlier.count).saturating_add(1);
        self.failures = Some(Failures {
            schedule,
            count: attempt,
            end,
        });
        let parts = attempts.saturating_sub(attempt).saturating_add(1);
        let until = later(now, end.saturating_duration_since(now) / parts);
        let (name, error) = (report.options.name, failure.unwrap_or("unknown"));
        tracing::error!(name, error, attempt, attempts, "job failed");
        match schedule {
            Schedule::Cron(window) if parts == 1 => {
                // The two clocks never agree exactly, so the pause lasts longer than the window.
                self.pause = Some(Pause {
                    schedule,
                    until: later(until, Duration::from_millis(50)),
                });
                Wake::Due(window.closes)
            }
            _ => {
                self.pause = Some(Pause { schedule, until });
                Wake::At(until)
            }
        }
    }

    fn back_off(&mut self, report: &JobReport) -> Wake {
        let quorum = &report.manager.quorum;
        let longest = match report.options.schedule {
            Some(Schedule::Every(every)) => every,
            Some(Schedule::Cron(window)) if window.is_open(quorum.wall_clock.now()) => {
                span(window.due, window.closes) / 4
            }
            Some(Schedule::Cron(window)) => quorum.wall_clock.until(window.next),
            _ => Duration::MAX,
        };
        Wake::At(later(
            quorum.runtime.now(),
            self.backoff.next().min(longest),
        ))
    }

    /// Logs the next due time once.
    fn announce(&mut self, report: &JobReport, wake: Option<&Wake>) {
        let quorum = &report.manager.quorum;
        let next = match (report.options.schedule, wake) {
            _ if self.is_announced => return,
            (Some(Schedule::Cron(window)), _) => window.next,
            (_, Some(Wake::At(at))) => after(
                quorum.wall_clock.now(),
                at.saturating_duration_since(quorum.runtime.now()),
            ),
            _ => return,
        };
        self.is_announced = true;
        tracing::info!(name = report.options.name, next = %Utc(next), "job scheduled");
    }
}

fn later(time: Instant, span: Duration) -> Instant {
    time.checked_add(span).unwrap_or(time)
}
