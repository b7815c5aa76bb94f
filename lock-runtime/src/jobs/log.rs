//! Logs the start of each run and one line for its end, so that an operator can see whether a job ran.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use super::repeat::delay::longest_delay;
use super::run_end::{RunEnd, StoppedBy};
use crate::context::InProgress;
use crate::lease::LeaseInner;
use crate::lease::ending::BodyEnd;
use crate::lease::job_run::{last_run, run_time};
use crate::schedule::Schedule;
use crate::telemetry::{log, log_or_print};
use crate::util::fmt::Utc;
use crate::util::mutex::Locked;
use crate::util::wall_clock::{after, span};

/// The shortest period for which runs are logged at `INFO`. More frequent jobs would flood the log. Nested jobs and
/// `tick` jobs are always logged at `DEBUG`.
const MIN_INFO_PERIOD: Duration = Duration::from_mins(1);

/// The longest delay between the due time and the acquisition that is not logged as a late catch-up, in addition to the
/// random delay of `repeat`.
const MAX_ON_TIME_DELAY: Duration = Duration::from_secs(2);

/// Logs an ordinary line about a run, at the level for its job.
macro_rules! log_run {
    ($log:expr, $($event:tt)+) => {
        if logs_at_info(&$log.lease) {
            log!(info, name = $log.lease.name(), due = %due_text($log), $($event)+);
        } else {
            log!(debug, name = $log.lease.name(), due = %due_text($log), $($event)+);
        }
    };
}

/// What `repeat` knows about a run before it starts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Start {
    /// Whether the job has failed in this process, in the same catch-up window or period.
    pub(super) is_retry: bool,
    pub(super) is_requested: bool,
    /// Whether one more crash would delay the job.
    pub(super) follows_crashes: bool,
}

/// The log lines of one run. If neither a success nor `repeat` has logged its end, dropping this value does.
pub(crate) struct RunLog {
    pub(super) lease: Arc<LeaseInner>,
    /// When the run was due, or `None` if its tick is a plain number.
    pub(super) due: Option<SystemTime>,
    pub(super) end: OnceLock<RunEnd>,
    /// Whether `repeat` was dropped while the body was running.
    pub(crate) lost_its_repeat: AtomicBool,
    pub(super) start: Start,
    /// From the start on, makes a shutdown wait until the end is logged, because the process exits afterwards.
    until_logged: Mutex<Option<InProgress>>,
}

impl RunLog {
    pub(super) fn new(lease: Arc<LeaseInner>, start: Start) -> Arc<Self> {
        Arc::new(Self {
            due: due(&lease),
            lease,
            end: OnceLock::new(),
            lost_its_repeat: AtomicBool::new(false),
            start,
            until_logged: Mutex::default(),
        })
    }

    pub(super) fn started(&self) {
        *self.until_logged.locked() = Some(self.lease.context().lifecycle.unreported_runs.guard());
        log_run!(self, reason = reason(self), "job started");
    }

    /// Takes over the line for the end. Keep the result until that line is written.
    pub(super) fn claim_end(&self) -> Option<InProgress> {
        self.until_logged.locked().take()
    }

    pub(super) fn succeeded(&self) {
        let _line = self.claim_end();
        let took = run_time(&self.lease);
        let (inner_ran, inner_skipped) = self.lease.inner_jobs.counts();
        log_run!(self, ?took, inner_ran, inner_skipped, "job succeeded");
    }
}

impl Drop for RunLog {
    fn drop(&mut self) {
        let (Some(_line), Some(end)) = (self.claim_end(), self.end.get()) else {
            return;
        };
        let (lease, name) = (&*self.lease, self.lease.name());
        let body = lease.ending.body().unwrap_or(BodyEnd::Cancelled);
        let outcome = match body {
            BodyEnd::Returned => "failed",
            BodyEnd::Lost => "lost",
            BodyEnd::Panicked => "panicked",
            BodyEnd::Cancelled => "cancelled",
        };
        let (due, took) = (due_text(self), run_time(lease));
        match end.stopped_by.filter(|_| !lease.is_inner_job()) {
            Some(StoppedBy::Pause) => {
                log!(warn, name, %due, ?took, "job stopped, because an operator has paused it");
            }
            // Only the caller has the job's own error.
            Some(StoppedBy::Shutdown) => stopped_for_shutdown(self, outcome),
            None if *self.lost_its_repeat.get_mut() && body == BodyEnd::Cancelled => log!(
                warn,
                name,
                %due,
                ?took,
                "job cancelled, because repeat was dropped; spawn repeat, and call shutdown before the process exits"
            ),
            None => {
                log_run!(self, ?took, outcome, "job ended without success");
            }
        }
    }
}

pub(super) fn stopped_for_shutdown(run: &RunLog, error: &str) {
    let (name, due) = (run.lease.name(), tracing::field::display(due_text(run)));
    if can_start_elsewhere(&run.lease) {
        log!(
            info,
            name,
            due,
            error,
            "job stopped for a shutdown, so another replica can continue it"
        );
    } else {
        log_or_print!(
            error,
            name,
            due,
            error,
            "job stopped for a shutdown after its catch-up window had closed, so no replica continues it; \
             request a run with `lockctl rerun KEY --now --yes`, where KEY is the job's `key` argument and not its name"
        );
    }
}

/// Whether another replica may still start the job for this run's due time.
fn can_start_elsewhere(lease: &LeaseInner) -> bool {
    match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => window.is_open(lease.context().wall_clock.now()),
        _ => true,
    }
}

fn logs_at_info(lease: &LeaseInner) -> bool {
    let period = match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => Some(window.period()),
        schedule => schedule.and_then(Schedule::period),
    };
    period >= Some(MIN_INFO_PERIOD) && !lease.is_inner_job()
}

fn acquired_at(lease: &LeaseInner) -> SystemTime {
    let now = lease.context().wall_clock.now();
    now.checked_sub(lease.held.age()).unwrap_or(now)
}

/// With `every`, a run is due when the previous period ends, or immediately if there is no last-run record.
fn due(lease: &LeaseInner) -> Option<SystemTime> {
    match (lease.plan.schedule()?, last_run(lease)) {
        (Schedule::Every(period), Some(last)) => {
            after(acquired_at(lease), period).checked_sub(last.since_begin())
        }
        (Schedule::Every(_), None) => Some(acquired_at(lease)),
        (schedule, _) => schedule.due(),
    }
}

fn due_text(run: &RunLog) -> String {
    let tick = run.lease.plan.schedule().map_or(0, |it| it.job().tick);
    let due = run.due.filter(|_| run.lease.run.has_started());
    due.map_or_else(|| tick.to_string(), |due| Utc(due).to_string())
}

fn reason(run: &RunLog) -> &'static str {
    let (lease, due) = (&*run.lease, run.due);
    let on_time = match lease.plan.schedule() {
        Some(Schedule::Cron(window)) => MAX_ON_TIME_DELAY + longest_delay(window, lease.context()),
        _ => MAX_ON_TIME_DELAY,
    };
    let is_late = due.is_some_and(|due| span(due, acquired_at(lease)) > on_time);
    if is_late && lease.run.is_takeover.load(Ordering::Acquire) {
        return "takeover";
    }
    if run.start.is_retry {
        return "retry";
    }
    if is_late && run.start.is_requested {
        return "requested";
    }
    // With `redis = optional`, a missing last-run record proves nothing unless the nodes granted the lock.
    match (
        is_late,
        last_run(lease).is_none() && lease.held.was_granted(),
    ) {
        (true, true) => "late catch-up without an earlier record",
        (true, false) => "late catch-up",
        (false, true) => "no earlier record",
        (false, false) => "on schedule",
    }
}
