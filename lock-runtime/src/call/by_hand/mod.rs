//! Runs a closure under a lock, in the task of the caller.

use std::pin::pin;
use std::sync::Arc;

use super::fallback::JobResult;
use super::{Guard, running_lease};
use crate::error::LockError;
use crate::jobs::Once;
use crate::lease::Lease;
use crate::manager::LockRequest;

impl LockRequest {
    /// Acquires the lock, runs the closure, and releases the lock. This also happens if the closure panics or the
    /// future is dropped.
    ///
    /// The lock is renewed while the closure runs. If the lock is lost, the closure is stopped at its next `.await`,
    /// and the result is [`LockError::Lost`]. With [`OnLost::Continue`](crate::OnLost::Continue), it runs to its end.
    ///
    /// The closure gets the lease, for example to check [`Lease::is_lost`]. It is a closure that returns a future, not
    /// an async closure, because those are not `Send`.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if the closure did not run or was stopped.
    ///
    /// ```
    /// use std::time::Duration;
    /// use lock_runtime::LockManager;
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), lock_runtime::LockError> {
    /// let locks = LockManager::in_memory();
    /// let left = locks
    ///     .lock("order:1")
    ///     .ttl(Duration::from_secs(8))
    ///     .run(|lease| async move { lease.remaining() })
    ///     .await?;
    /// assert!(left > Duration::from_secs(7));
    /// # Ok(()) }
    /// ```
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future,
    {
        run(self, body, |_| true).await
    }
}

impl LockRequest<Once> {
    /// Runs the closure, unless the job has already succeeded for this period or tick. The job fails if the closure
    /// returns an `Err`. Then it runs again at the next call. Otherwise, this is the same as `run` of a request without
    /// `every` and `tick`.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if the closure did not run or was stopped.
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future<Output: JobResult>,
    {
        run(self.typed(), body, JobResult::is_success).await
    }
}

async fn run<F, Fut>(
    request: LockRequest,
    body: F,
    is_success: fn(&Fut::Output) -> bool,
) -> Result<Fut::Output, LockError>
where
    F: FnOnce(Arc<Lease>) -> Fut,
    Fut: Future,
{
    let mut guard = Guard::new(request);
    guard.acquire().await?;
    let outcome = {
        let body = pin!(async { body(running_lease()).await });
        guard.run(body).await
    };
    guard.ended(outcome.as_ref().is_ok_and(is_success));
    guard.finish().await;
    outcome
}
