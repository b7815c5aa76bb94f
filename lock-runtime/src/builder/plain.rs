//! `acquire` and `run` for a request without a schedule or a stored result.

use std::sync::Arc;

use super::run;
use crate::call;
use crate::error::LockError;
use crate::lease::Lease;
use crate::manager::LockRequest;

impl LockRequest {
    /// Acquires the lock and returns a [`Lease`], which releases it when dropped.
    ///
    /// Without [`wait`](Self::wait), this tries once, like a mutex's `try_lock`.
    ///
    /// The future can be dropped at any point without leaving a lock behind. Do not keep it without polling it, though:
    /// once it reaches the front of the queue, it blocks the callers behind it.
    ///
    /// # Errors
    ///
    /// Returns [`LockError::Busy`] if another caller holds the lock, or [`LockError::NoQuorum`] if too few nodes
    /// respond. See [`LockError`] for the less common errors.
    #[doc(alias("try_lock", "try_acquire"))]
    pub async fn acquire(self) -> Result<Lease, LockError> {
        call::without_body(&self).await
    }

    /// Acquires the lock, runs the closure and releases the lock, even if the closure panics or the future is dropped.
    ///
    /// The lock is renewed while the closure runs. If it is lost, the closure is cancelled at its next `.await` and the
    /// call returns [`LockError::Lost`]. With [`OnLost::Continue`](crate::OnLost::Continue), the closure runs to
    /// completion instead.
    ///
    /// The closure receives the lease, for example to check [`Lease::is_lost`]. It is a closure that returns a future,
    /// because an async closure's future cannot be required to be `Send`.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if the closure did not run or was cancelled.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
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
    #[doc(alias = "with_lock")]
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future,
    {
        run(self, body, |_| true).await
    }
}
