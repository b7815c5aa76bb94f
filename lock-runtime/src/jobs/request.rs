//! The settings `every` and `tick` of a request.

use std::time::Duration;

use crate::manager::LockRequest;
use crate::quorum::{Schedule, Tick};

/// A [`LockRequest`] for a job that succeeds once for each period or tick.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Once;

impl LockRequest {
    /// Runs the job successfully once for each period, over all processes, whatever their timers do.
    ///
    /// A call returns [`AlreadyDone`](crate::LockError::AlreadyDone) if the job has succeeded in this period. A job that fails runs again at
    /// the next call. A timer may ring early by a tenth of the period.
    ///
    /// A period begins one `every` after the last one began. A process that starts in its last tenth runs the job at once. If the job is late
    /// by more than a tenth, the next period begins with that run.
    ///
    /// The metrics show the job as overdue one period after its last success, plus a margin. The margin is the period, but at most an hour or a
    /// quarter of the period, whichever is longer. If no success is known, it is overdue two periods after its first call, or after an hour if that is sooner.
    ///
    /// ```
    /// use std::time::Duration;
    /// use lock_runtime::{LockError, LockManager};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// let locks = LockManager::in_memory();
    /// let report = || {
    ///     let lock = locks.lock("cron:report").ttl(Duration::from_secs(30));
    ///     lock.every(Duration::from_secs(300)).run(|_| async { println!("reported") })
    /// };
    /// assert!(report().await.is_ok());
    /// assert!(matches!(report().await, Err(LockError::AlreadyDone { .. })));
    /// # }
    /// ```
    pub fn every(self, every: Duration) -> LockRequest<Once> {
        self.once(Schedule::Every(every))
    }

    /// Runs the job successfully once for this tick, over all processes. Use it if your scheduler knows the time at which
    /// the job is due.
    ///
    /// A call returns [`AlreadyDone`](crate::LockError::AlreadyDone) if the job has succeeded for this tick or a later one. This holds for
    /// eight days after the run, and for a week after each such call. Inside another job, a time gets the storage time of that job, if that is longer.
    /// With a transaction, a time lasts for 400 days.
    ///
    /// With [`wait`](Self::wait), other processes stand by while the job runs. If its process
    /// dies, one of them runs the job for the same tick.
    pub fn tick(self, tick: impl Into<Tick>) -> LockRequest<Once> {
        self.once(Schedule::Tick(tick.into()))
    }

    fn once(mut self, schedule: Schedule) -> LockRequest<Once> {
        self.options.schedule = Some(schedule);
        self.typed()
    }
}
