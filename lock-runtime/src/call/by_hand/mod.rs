//! Runs a closure under a lock, without the attribute.

#[cfg(feature = "remember")]
pub(super) mod remember;
pub(super) mod transaction;

use std::pin::pin;
use std::sync::Arc;

use super::outcome::{Nodes, Ran};
use super::success::{Fallible, JobResult};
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

/// A [`LockRequest`] whose closure runs to its end even if the caller is dropped.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Finish;

impl LockRequest {
    /// A closure that has begun runs to its end under its lock, even if the caller is dropped. This is
    /// `on_cancel = finish` of the attribute.
    ///
    /// The closure runs in a task of the caller's tokio runtime. It keeps the span, the manager of
    /// [`scope`](crate::LockManager::scope), and the locks of the functions around it. Other task-locals do not follow.
    ///
    /// - A panic reaches the caller. If the caller is gone, a panic or an `Err` is logged and counted.
    /// - If the closure of [`repeat`](crate::LockManager::repeat) makes the call, its next call waits until this one has ended.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), lock_runtime::LockError> {
    /// # let locks = lock_runtime::LockManager::in_memory();
    /// let lock = locks.lock("order:1").ttl(Duration::from_secs(8));
    /// lock.finish_on_cancel().run(|_| async { println!("shipped") }).await?;
    /// # Ok(()) }
    /// ```
    pub fn finish_on_cancel(mut self) -> LockRequest<Finish> {
        self.options.finishes = true;
        self.typed()
    }
}

impl LockRequest<Once> {
    /// A run that has begun reaches its end and leaves its record, even if the caller is dropped.
    pub fn finish_on_cancel(mut self) -> LockRequest<Finish> {
        self.options.finishes = true;
        self.typed()
    }
}

impl LockRequest<Finish> {
    /// Acquires the lock, runs the closure in a task, and releases the lock. The closure returns `()`, an `Option` or a
    /// `Result`. A panic reaches the caller. If the caller is gone, a panic or an `Err` is logged and counted.
    ///
    /// # Errors
    ///
    /// [`LockError`] contains the reason if the closure did not run or was stopped.
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
        Fut: Future<Output: Fallible + Send + 'static> + Send + 'static,
    {
        let mut guard = Guard::new(self);
        guard.acquire().await?;
        let body = async { body(running_lease()).await };
        let ran = guard.spawn(Nodes, body, Fallible::is_ok, (), Fallible::failure_text);
        Ran::output(ran.await)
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
    guard.finish(outcome.as_ref().is_ok_and(is_success)).await;
    outcome
}
