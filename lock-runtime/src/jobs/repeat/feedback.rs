//! Reports each job's schedule and outcome to the enclosing `repeat`. A guarded function does not return these to its
//! caller, so they are passed through a task-local.

use std::collections::{HashMap, HashSet};
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::Either;
use tokio::sync::watch;
use tokio::time::timeout;

use super::hold::Hold;
use crate::error::{LastRun, LockError};
use crate::jobs::crashes::CrashDelay;
use crate::jobs::log::{RunLog, Start};
use crate::jobs::run;
use crate::jobs::run_end::RunEnd;
use crate::key::LockKey;
use crate::lease::{Lease, current, job_run};
use crate::manager::ManagerInner;
use crate::node::{LockOwner, RunOutcome, StoredRecord, StoredValue};
use crate::options::Plan;
use crate::quorum::NotAcquired;
use crate::schedule::Schedule;
use crate::util::mutex::Locked;

tokio::task_local! {
    static REPORTS: Arc<Reports>;
}

/// The maximum number of invalid keys that one `repeat` tracks. Further ones are skipped without first returning an
/// error to the closure.
const MAX_INVALID_KEYS: usize = 4096;

/// How long `repeat` waits for tasks that outlive a call of its closure, because they may still reach a job.
const LATE_TASK_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies a job by its lock key and its name.
pub(crate) type JobId = (LockKey, &'static str);

pub(crate) fn id(plan: &Plan) -> JobId {
    (plan.lock.key.clone(), plan.lock.name)
}

/// What one call of a job tells `repeat`.
pub(crate) struct JobReport {
    pub(crate) manager: Arc<ManagerInner>,
    pub(crate) plan: Plan,
    pub(crate) at: Instant,
    pub(super) outcome: Outcome,
}

pub(in crate::jobs) enum Outcome {
    Ran(AwaitedRun),
    Done(StoredRecord),
    Busy,
    /// No catch-up window is open, and the next one opens after this time.
    NotDue(Duration),
    /// The job is due, but this replica must wait for so long.
    Delayed(Duration, DelayedBy),
    ShuttingDown,
    /// Redis is down, or a clock is wrong. That has been logged.
    Unavailable,
}

pub(in crate::jobs) enum DelayedBy {
    Failure,
    Crashes(CrashDelay),
}

impl Outcome {
    pub(in crate::jobs) fn with_lock(lease: &Lease, start: Start) -> Self {
        Self::Ran(AwaitedRun {
            log: run::prepare(lease, start),
            last: job_run::last_run(lease.inner()),
            end: OnceLock::new(),
        })
    }

    pub(in crate::jobs) fn without_lock(reason: &NotAcquired) -> Self {
        match reason {
            NotAcquired::Done(StoredValue::Run(last)) => Self::Done(last.clone()),
            NotAcquired::Error(LockError::NotDue { due_in, .. }) => Self::NotDue(*due_in),
            NotAcquired::Error(LockError::ShuttingDown { .. }) => Self::ShuttingDown,
            NotAcquired::Error(error) if error.is_busy() => Self::Busy,
            _ => Self::Unavailable,
        }
    }
}

/// A call that has its lock.
pub(in crate::jobs) struct AwaitedRun {
    pub(super) log: Arc<RunLog>,
    /// The last-run record of the previous run.
    pub(super) last: Option<StoredRecord>,
    end: OnceLock<RunEnd>,
}

impl AwaitedRun {
    /// Call this once the lease has ended. A call whose body never started has no end of its own, and `repeat` does not wait
    /// for a function that outlives its lock, so both are classified as they stand.
    pub(super) fn end(&self) -> RunEnd {
        let RunLog { end, lease, .. } = &*self.log;
        let classify = || end.get().copied().unwrap_or_else(|| RunEnd::of(lease));
        *self.end.get_or_init(classify)
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.end().outcome == RunOutcome::Succeeded
    }
}

/// Marks the running jobs, because `repeat` is dropped during a call of its closure.
fn mark_abandoned(reports: &Reports) {
    for report in reports.by_job.locked().values() {
        if let Outcome::Ran(AwaitedRun { log, .. }) = &report.outcome
            && log.lease.ending.body().is_none()
        {
            log.lost_its_repeat.store(true, Ordering::Release);
        }
    }
}

impl JobReport {
    /// Whether the job got its lock, but its body could not start because of a transient error in opening its
    /// transaction, typically a database outage.
    pub(super) fn waits_for_database(&self) -> bool {
        matches!(&self.outcome, Outcome::Ran(run) if run.log.lease.transactions.waits_for_database())
    }

    /// Whether the call was skipped because of the time, which says nothing about the state of the job.
    pub(super) fn was_early(&self) -> bool {
        matches!(self.outcome, Outcome::NotDue(_) | Outcome::Delayed(..))
    }

    /// The job's last success, if the call has found it or is that success.
    pub(super) fn last_success(&self) -> Option<LastRun> {
        let record = match &self.outcome {
            Outcome::Ran(run) if run.has_succeeded() => {
                let own = self.plan.schedule()?.record(
                    None,
                    Duration::ZERO,
                    (0, 0),
                    LockOwner(Box::default()),
                );
                return Some(LastRun::from(&StoredRecord::new(own)));
            }
            Outcome::Ran(run) => run.last.as_ref()?,
            Outcome::Done(last) => last,
            _ => return None,
        };
        let mut last = LastRun::from(record);
        last.age = last.age.saturating_add(self.manager.context.since(self.at));
        Some(last)
    }

    /// Whether this or another replica has succeeded for the call's due time or period.
    pub(super) fn is_done(&self) -> bool {
        match &self.outcome {
            Outcome::Ran(run) => run.has_succeeded(),
            outcome => matches!(outcome, Outcome::Done(_)),
        }
    }
}

/// The hashes of the invalid keys that the closure has used in all its calls.
#[derive(Clone, Default)]
pub(crate) struct InvalidKeys(Arc<Mutex<HashSet<u64>>>);

impl InvalidKeys {
    pub(crate) fn count(&self) -> usize {
        self.0.locked().len()
    }

    /// Records an invalid key. Returns `false` if the key is already known or the set is full.
    fn add(&self, key: &LockKey) -> bool {
        let mut keys = self.0.locked();
        keys.len() < MAX_INVALID_KEYS && keys.insert(key.digest())
    }
}

/// Collects the job reports during one call of a `repeat` closure.
pub(crate) struct Reports {
    holds: HashMap<JobId, Hold>,
    by_job: Mutex<HashMap<JobId, JobReport>>,
    invalid: OnceLock<LockError>,
    invalid_keys: InvalidKeys,
    /// Tracks the spawned tasks that may still report. Each holds a receiver, so the channel closes when all have
    /// ended.
    tasks: watch::Sender<()>,
}

impl Reports {
    /// Runs `call`, and returns its output with the reports of the jobs it reached. Fails if a job's settings are
    /// invalid, or if the manager's runtime has no timer.
    pub(crate) async fn collect<T>(
        manager: &ManagerInner,
        holds: HashMap<JobId, Hold>,
        invalid_keys: InvalidKeys,
        call: impl Future<Output = T>,
    ) -> Result<(T, HashMap<JobId, JobReport>), LockError> {
        let reports = Arc::new(Self {
            holds,
            by_job: Mutex::default(),
            invalid: OnceLock::new(),
            invalid_keys,
            tasks: watch::Sender::new(()),
        });
        let output = {
            let call = pin!(REPORTS.scope(Arc::clone(&reports), call));
            // Declared after the call, so that it is dropped while the jobs are still running.
            let in_progress = DropGuard::new(&*reports, mark_abandoned);
            let output = call.await;
            DropGuard::dismiss(in_progress);
            output
        };
        let tasks = async { drop(timeout(LATE_TASK_TIMEOUT, reports.tasks.closed()).await) };
        manager.acquirer.idle(tasks).await?;
        if let Some(error) = reports.invalid.get() {
            return Err(error.clone());
        }
        let mut by_job = reports.by_job.locked();
        Ok((output, std::mem::take(&mut by_job)))
    }

    /// Returns the collector of the enclosing `repeat`, if any. Returns `None` inside another job's body, because
    /// `repeat` cannot call a nested job on that job's own schedule.
    pub(crate) fn current() -> Option<Arc<Self>> {
        let is_nested = current::find(|lease| lease.inner().plan.is_job()).is_some();
        REPORTS.try_with(Arc::clone).ok().filter(|_| !is_nested)
    }

    /// Wraps a future that is about to be spawned, so that its jobs still report to the enclosing `repeat`.
    pub(crate) fn propagate<F: Future>(task: F) -> impl Future<Output = F::Output> {
        let Some(reports) = Self::current() else {
            return Either::Left(task);
        };
        let running = reports.tasks.subscribe();
        Either::Right(REPORTS.scope(reports, task).map(move |output| {
            drop(running);
            output
        }))
    }

    /// Rejects a job that uses `tick` or has invalid settings. Any error other than an invalid key also ends `repeat`.
    pub(crate) fn check_job(&self, checked: Result<Plan, LockError>) -> Result<Plan, LockError> {
        let error = match checked {
            Ok(plan) if !matches!(plan.schedule(), Some(Schedule::Tick(_))) => {
                return Ok(plan);
            }
            Ok(plan) => LockError::invalid_call(
                &plan.lock.key,
                "`repeat` cannot know the next `tick`; use `cron` or `every`",
            ),
            // An invalid key does not end `repeat`, because keys can come from runtime data.
            Err(LockError::InvalidKey { key, reason, .. }) => {
                return Err(if self.invalid_keys.add(&key) {
                    LockError::invalid_key(&key, &reason)
                } else {
                    LockError::skipped_key(&key, &reason)
                });
            }
            Err(error) => error,
        };
        self.invalid.get_or_init(|| error.clone());
        Err(error)
    }

    pub(in crate::jobs) fn hold(&self, plan: &Plan) -> Hold {
        self.holds.get(&id(plan)).cloned().unwrap_or_default()
    }

    pub(in crate::jobs) fn add(&self, manager: &Arc<ManagerInner>, plan: &Plan, outcome: Outcome) {
        let report = JobReport {
            manager: Arc::clone(manager),
            plan: plan.clone(),
            at: manager.context.now(),
            outcome,
        };
        let has_run = |report: &JobReport| matches!(report.outcome, Outcome::Ran(_));
        let mut by_job = self.by_job.locked();
        // If the closure calls a job twice, a skipped call must not overwrite the report of a run.
        if has_run(&report) || !by_job.get(&id(plan)).is_some_and(has_run) {
            let replaced = by_job.insert(id(plan), report);
            // Dropping a report can log a line, so unlock first.
            drop(by_job);
            drop(replaced);
        }
    }
}
