//! The `every` and `tick` builder methods of `LockRequest`.

use std::time::Duration;

use crate::manager::LockRequest;
use crate::schedule::{Schedule, Tick};

/// Type parameter of a [`LockRequest`] for a job, which succeeds once per due time, period or tick.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Once;

impl LockRequest {
    /// Makes this a job that succeeds once per period across all processes, however their timers are aligned.
    ///
    /// A call returns [`AlreadyDone`](crate::LockError::AlreadyDone) if the job has already succeeded in the current
    /// period. After a failure, the next call runs it again.
    ///
    /// Each period starts `every` after the previous one started. A call may be up to a tenth of a period early, so a
    /// process that starts in the last tenth runs the job immediately. If a run is more than a tenth late, the next
    /// period starts with that run.
    ///
    /// The metrics report the job as overdue one period plus a margin after its last success. The margin is one period,
    /// capped at an hour or a quarter of the period, whichever is longer. With no known success, the job is overdue two
    /// periods after its first call, or after an hour if that is sooner.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lock_runtime::{LockError, LockManager};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// let locks = LockManager::in_memory();
    /// let report = || {
    ///     let lock = locks.lock("cron:report").max_hold(Duration::from_mins(10));
    ///     lock.every(Duration::from_mins(5))
    ///         .run(|_| async { println!("reported") })
    /// };
    /// assert!(report().await.is_ok());
    /// std::assert_matches!(report().await, Err(LockError::AlreadyDone { .. }));
    /// # }
    /// ```
    #[doc(alias("interval", "periodic"))]
    pub fn every(self, every: Duration) -> LockRequest<Once> {
        self.once(Schedule::Every(every))
    }

    /// Makes this a job that succeeds once for `tick` across all processes. Use it when your own scheduler supplies the
    /// due time.
    ///
    /// A call returns [`AlreadyDone`](crate::LockError::AlreadyDone) if the job has succeeded for this tick or a later
    /// one. With [`wait`](Self::wait), other processes stand by while the job runs, and one of them takes over the tick
    /// if the running process dies.
    ///
    /// The last-run record is kept for eight days after the run, and for a week after each call that finds the job
    /// done. If the tick is a timestamp or a number from 200,000 up, an inner job's record is kept at least as long as the
    /// enclosing job's, and a transaction's idempotency record is kept for 400 days. **If your scheduler can pass a tick
    /// again after more than eight days, use such a tick and a transaction.** The attribute also keeps it for 400 days in
    /// Redis if its key is a constant or a string literal without placeholders.
    pub fn tick(self, tick: impl Into<Tick>) -> LockRequest<Once> {
        self.once(Schedule::Tick(tick.into()))
    }

    fn once(mut self, schedule: Schedule) -> LockRequest<Once> {
        self.options.schedule = Some(schedule);
        self.typed()
    }
}

impl LockRequest<Once> {
    /// Declares that the job's key is the same in every call, so that keeping its one tick for long costs no memory. The
    /// attribute and `lockctl run` call this.
    #[doc(hidden)]
    pub fn with_fixed_key(mut self) -> Self {
        if let Some(schedule) = &mut self.options.schedule {
            schedule.keep_long();
        }
        self
    }
}
