//! What jobs report to the `repeat` around them. A guarded function hides this from its caller, so a task-local carries it.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::Either;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::LockError;
use crate::key::LockKey;
use crate::lease::{Lease, LeaseInner, current};
use crate::manager::ManagerInner;
use crate::node::KeptRecord;
use crate::options::LockOptions;
use crate::quorum::{NotAcquired, Schedule};
use crate::util::mutex::Locked;

tokio::task_local! {
    static REPORTS: Arc<Reports>;
}

/// For how many invalid keys one `repeat` returns the error before it skips them.
const MAX_INVALID_KEYS: usize = 4096;

/// How long a call waits for tasks that its closure has given up, because they may still reach a job.
const LATE_TASKS: Duration = Duration::from_secs(10);

/// The key and the name of a job.
pub(crate) type JobId = (LockKey, &'static str);

pub(crate) fn id(options: &LockOptions) -> JobId {
    (options.first_key(), options.name)
}

/// A job that has failed must not run for this schedule yet, even if its closure is called for another job.
#[derive(Clone, Copy)]
pub(crate) struct Pause {
    pub(crate) schedule: Schedule,
    pub(crate) until: Instant,
    /// Until then, the job does not run for a later due time either, so that another replica can take it over.
    pub(crate) takeover: Instant,
    /// It applies to the next call whatever the time is, so that this call reaches the jobs behind it.
    pub(crate) gives_way: bool,
}

/// How a call of a job has ended its wait.
pub(crate) struct JobReport {
    pub(crate) manager: Arc<ManagerInner>,
    pub(crate) options: LockOptions,
    pub(crate) at: Instant,
    /// The lease shows later whether the run has succeeded. The record is that of the run before.
    pub(crate) acquired: Result<(Arc<LeaseInner>, Option<KeptRecord>), NotAcquired>,
}

impl JobReport {
    /// Whether the body could not begin because of its database.
    pub(super) fn waits_for_database(&self) -> bool {
        let waits = |lease: &LeaseInner| lease.waits_for_database.load(Ordering::Acquire);
        matches!(&self.acquired, Ok((lease, _)) if waits(lease))
    }
}

/// The hashes of the invalid keys that the closure has used in all its calls.
#[derive(Clone, Default)]
pub(crate) struct InvalidKeys(Arc<Mutex<HashSet<u64>>>);

impl InvalidKeys {
    pub(crate) fn count(&self) -> usize {
        self.0.locked().len()
    }

    /// Returns whether the key is new.
    fn add(&self, key: &LockKey) -> bool {
        let mut keys = self.0.locked();
        keys.len() < MAX_INVALID_KEYS && keys.insert(key.digest())
    }
}

/// The reports of one call of a closure.
pub(crate) struct Reports {
    pauses: HashMap<JobId, Pause>,
    by_job: Mutex<HashMap<JobId, JobReport>>,
    invalid: OnceLock<LockError>,
    invalid_keys: InvalidKeys,
    /// Each task that may still report has a receiver.
    tasks: watch::Sender<()>,
}

impl Reports {
    /// Runs the call. Returns its output, and the reports or the error of a job with invalid settings.
    pub(crate) async fn collect<T>(
        manager: &ManagerInner,
        pauses: HashMap<JobId, Pause>,
        invalid_keys: InvalidKeys,
        call: impl Future<Output = T>,
    ) -> Result<(T, HashMap<JobId, JobReport>), LockError> {
        let reports = Arc::new(Self {
            pauses,
            by_job: Mutex::default(),
            invalid: OnceLock::new(),
            invalid_keys,
            tasks: watch::Sender::new(()),
        });
        let output = REPORTS.scope(Arc::clone(&reports), call).await;
        let tasks = async { drop(timeout(LATE_TASKS, reports.tasks.closed()).await) };
        manager.acquirer.pause(tasks).await?;
        if let Some(error) = reports.invalid.get() {
            return Err(error.clone());
        }
        let mut by_job = reports.by_job.locked();
        Ok((output, std::mem::take(&mut by_job)))
    }

    /// A job in the body of another job does not report, because `repeat` cannot reach it.
    pub(in crate::jobs) fn current() -> Option<Arc<Self>> {
        let is_nested = current::find(|lease| lease.inner().options.is_job()).is_some();
        REPORTS.try_with(Arc::clone).ok().filter(|_| !is_nested)
    }

    /// Lets the jobs in a new task report to the `repeat` around this code.
    pub(crate) fn follow<F: Future>(task: F) -> impl Future<Output = F::Output> {
        let Some(reports) = Self::current() else {
            return Either::Left(task);
        };
        let running = reports.tasks.subscribe();
        Either::Right(REPORTS.scope(reports, task).map(move |output| {
            drop(running);
            output
        }))
    }

    /// Refuses a job that cannot be repeated.
    pub(in crate::jobs) fn admit(
        &self,
        checked: Result<LockOptions, LockError>,
    ) -> Result<LockOptions, LockError> {
        let error = match checked {
            Ok(options) if !matches!(options.schedule, Some(Schedule::Tick(_))) => {
                return Ok(options);
            }
            Ok(options) => LockError::invalid_call(
                &options.first_key(),
                "`repeat` cannot know the next `tick`; use `cron` or `every`",
            ),
            // A key may come from data, so it does not end `repeat`.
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

    /// For how long the job must not run.
    pub(in crate::jobs) fn pause(&self, options: &LockOptions, now: Instant) -> Option<Duration> {
        let pause = self.pauses.get(&id(options))?;
        let until = if options.schedule == Some(pause.schedule) {
            pause.until.max(pause.takeover)
        } else {
            pause.takeover
        };
        (pause.gives_way || now < until).then(|| until.saturating_duration_since(now))
    }

    pub(in crate::jobs) fn add(
        &self,
        manager: &Arc<ManagerInner>,
        options: &LockOptions,
        acquired: &Result<Lease, NotAcquired>,
    ) {
        let report = JobReport {
            manager: Arc::clone(manager),
            options: options.clone(),
            at: manager.quorum.runtime.now(),
            acquired: match acquired {
                Ok(lease) => Ok((lease.shared(), lease.inner().last_run())),
                Err(error) => Err(error.clone()),
            },
        };
        let mut by_job = self.by_job.locked();
        // If the closure calls a job twice, the run counts.
        if acquired.is_ok()
            || by_job
                .get(&id(options))
                .is_none_or(|earlier| earlier.acquired.is_err())
        {
            by_job.insert(id(options), report);
        }
    }
}
