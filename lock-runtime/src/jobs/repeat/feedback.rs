//! Reports each job's schedule and outcome to the enclosing `repeat`. A guarded function does not return these to its
//! caller, so they are passed through a task-local.

use std::collections::{HashMap, HashSet};
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::Either;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::LockError;
use crate::jobs::crashes::CrashDelay;
use crate::jobs::log;
use crate::key::LockKey;
use crate::lease::{Lease, LeaseInner, current, job_run};
use crate::manager::ManagerInner;
use crate::node::StoredRecord;
use crate::options::Plan;
use crate::quorum::{NotAcquired, Schedule};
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

/// Keeps a failed job from being retried too early when the closure is called for another job. `until` applies only
/// while the job's schedule equals `schedule`.
#[derive(Clone, Copy)]
pub(crate) struct RetryDelay {
    pub(crate) schedule: Schedule,
    pub(crate) until: Instant,
    /// Before this instant, the job does not run even for a later due time, so that another replica can take over.
    pub(crate) takeover: Instant,
    /// Whether the next call skips the job even if the delay is over, so that the call reaches the later jobs.
    pub(crate) forces_skip: bool,
    /// The end of the catch-up window or period in which the job has failed. Until then, a run is a retry.
    pub(crate) retries_until: Option<Instant>,
}

/// The outcome of a job's attempt to acquire its lock.
pub(crate) struct JobReport {
    pub(crate) manager: Arc<ManagerInner>,
    pub(crate) plan: Plan,
    pub(crate) at: Instant,
    /// On success, the lease, which later shows whether the run succeeded, and the previous run's last-run record.
    pub(crate) acquired: Result<(Arc<LeaseInner>, Option<StoredRecord>), NotAcquired>,
    /// Set if the call has given its lock back, because the job's last runs did not finish.
    pub(crate) crash_delay: Option<CrashDelay>,
    _run: Option<AwaitedRun>,
}

/// Leaves the line for a failed run to `repeat`, until this is dropped.
struct AwaitedRun(Arc<LeaseInner>);

impl AwaitedRun {
    fn new(lease: &Lease, is_retry: bool) -> Self {
        lease.inner().run.join_repeat(is_retry);
        Self(lease.shared())
    }
}

impl Drop for AwaitedRun {
    fn drop(&mut self) {
        self.0.run.leave_repeat();
        log::ensure_end(&self.0);
    }
}

/// Marks the running jobs, because `repeat` is dropped during a call of its closure.
fn mark_abandoned(reports: &Reports) {
    for report in reports.by_job.locked().values() {
        if let Ok((lease, _)) = &report.acquired
            && lease.ending.body().is_none()
        {
            lease.run.lose_repeat();
        }
    }
}

impl JobReport {
    /// Whether the job got its lock, but its body could not start because of a transient error in opening its
    /// transaction, typically a database outage.
    pub(super) fn waits_for_database(&self) -> bool {
        matches!(&self.acquired, Ok((lease, _)) if lease.transactions.waits_for_database())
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
    retry_delays: HashMap<JobId, RetryDelay>,
    crash_delays: HashMap<JobId, CrashDelay>,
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
        retry_delays: HashMap<JobId, RetryDelay>,
        crash_delays: HashMap<JobId, CrashDelay>,
        invalid_keys: InvalidKeys,
        call: impl Future<Output = T>,
    ) -> Result<(T, HashMap<JobId, JobReport>), LockError> {
        let reports = Arc::new(Self {
            retry_delays,
            crash_delays,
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

    /// Returns the time left in the job's retry delay, or `None` if the job may run.
    pub(in crate::jobs) fn remaining_retry_delay(
        &self,
        plan: &Plan,
        now: Instant,
    ) -> Option<Duration> {
        let retry_delay = self.retry_delays.get(&id(plan))?;
        let until = if plan.schedule() == Some(retry_delay.schedule) {
            retry_delay.until.max(retry_delay.takeover)
        } else {
            retry_delay.takeover
        };
        (retry_delay.forces_skip || now < until).then(|| until.saturating_duration_since(now))
    }

    /// Returns the last delay that `repeat` has found for the job, which may be over.
    pub(in crate::jobs) fn crash_delay(&self, plan: &Plan) -> Option<&CrashDelay> {
        self.crash_delays.get(&id(plan))
    }

    fn is_retry(&self, plan: &Plan, now: Instant) -> bool {
        self.retry_delays.get(&id(plan)).is_some_and(|retry_delay| {
            plan.schedule() == Some(retry_delay.schedule)
                && retry_delay.retries_until.is_some_and(|end| now < end)
        })
    }

    pub(in crate::jobs) fn add(
        &self,
        manager: &Arc<ManagerInner>,
        plan: &Plan,
        acquired: &Result<Lease, NotAcquired>,
        crash_delay: Option<CrashDelay>,
    ) {
        let at = manager.context.now();
        let awaited = |lease| AwaitedRun::new(lease, self.is_retry(plan, at));
        let report = JobReport {
            manager: Arc::clone(manager),
            plan: plan.clone(),
            at,
            acquired: match acquired {
                Ok(lease) => Ok((lease.shared(), job_run::last_run(lease.inner()))),
                Err(error) => Err(error.clone()),
            },
            crash_delay,
            _run: acquired.as_ref().ok().map(awaited),
        };
        let mut by_job = self.by_job.locked();
        // If the closure calls a job twice, a skipped call must not overwrite the report of a run.
        if acquired.is_ok()
            || by_job
                .get(&id(plan))
                .is_none_or(|earlier| earlier.acquired.is_err())
        {
            let replaced = by_job.insert(id(plan), report);
            // Dropping a report can log a line, so unlock first.
            drop(by_job);
            drop(replaced);
        }
    }
}
