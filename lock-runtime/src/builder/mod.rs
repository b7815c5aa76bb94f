//! Runs a closure under a lock, without the attribute.

// Rustdoc lists the methods in this order.
mod plain;
mod settings;

#[cfg(feature = "remember")]
pub(crate) mod remember;
pub(crate) mod transaction;

use std::pin::pin;
use std::sync::Arc;

use crate::by_type::success::{Fallible, JobResult};
use crate::call::outcome::{Nodes, Ran};
use crate::call::{Guard, running_lease};
use crate::error::LockError;
use crate::jobs::Once;
use crate::lease::Lease;
use crate::manager::LockRequest;
use crate::options::OnCancel;

impl LockRequest<Once> {
    /// Runs the closure under the lock, unless the job has already succeeded for this due time, period or tick.
    ///
    /// The closure must return `()`, `Option<T>` or `Result<T, E>`, the types that implement `JobResult`. Of these
    /// values, only `Err` is a failure, after which the next call runs the job again. In other respects, this works
    /// like a plain request's [`run`](#method.run).
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if the closure did not run or was cancelled. That includes
    /// [`AlreadyDone`](LockError::AlreadyDone) and [`NotDue`](LockError::NotDue) when there is nothing to do.
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut,
        Fut: Future<Output: JobResult>,
    {
        run(self.typed(), body, JobResult::is_success).await
    }
}

/// Type parameter of a [`LockRequest`] whose closure runs to completion even if the caller is dropped.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Finish;

impl LockRequest {
    /// Lets a closure that has started run to completion under its lock, even if the caller is dropped.
    ///
    /// This is the attribute's `on_cancel = finish`. The closure runs in a task on the caller's tokio runtime. It
    /// inherits the tracing span, the [`scope`](crate::LockManager::scope) and the locks of enclosing functions, but no
    /// other task-locals.
    ///
    /// - A panic propagates to the caller. If the caller has been dropped, a panic or an `Err` is logged and counted.
    /// - If [`repeat`](crate::LockManager::repeat) made the call, its next call waits until this one has ended.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), lock_runtime::LockError> {
    /// # let locks = lock_runtime::LockManager::in_memory();
    /// let lock = locks.lock("order:1").ttl(Duration::from_secs(8));
    /// lock.finish_on_cancel()
    ///     .run(|_| async { println!("shipped") })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("shield", "cancel_safe"))]
    pub fn finish_on_cancel(mut self) -> LockRequest<Finish> {
        self.options.on_cancel = OnCancel::Finish;
        self.typed()
    }
}

impl LockRequest<Once> {
    /// Lets a run that has started complete and store its last-run record, even if the caller is dropped.
    pub fn finish_on_cancel(mut self) -> LockRequest<Finish> {
        self.options.on_cancel = OnCancel::Finish;
        self.typed()
    }
}

impl LockRequest<Finish> {
    /// Acquires the lock, runs the closure in a task and releases the lock.
    ///
    /// The closure must return `()`, `Option<T>` or `Result<T, E>`, the types that implement `Fallible`. Of these
    /// values, only `Err` is a failure. A panic propagates to the caller. If the caller has been dropped, a panic or an
    /// `Err` is logged and counted.
    ///
    /// # Errors
    ///
    /// Returns a [`LockError`] if the closure did not run or was cancelled.
    pub async fn run<F, Fut>(self, body: F) -> Result<Fut::Output, LockError>
    where
        F: FnOnce(Arc<Lease>) -> Fut + Send + 'static,
        Fut: Future<Output: Fallible + Send + 'static> + Send + 'static,
    {
        let mut guard = Guard::new(self);
        guard.acquire().await?;
        let body = async { body(running_lease()).await };
        let ran = guard.spawn(
            Nodes::NEW,
            body,
            Fallible::is_ok,
            (),
            Fallible::failure_text,
        );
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
    let mut outcome = {
        let body = pin!(async { body(running_lease()).await });
        guard.run(body).await
    };
    let has_succeeded = guard.judge(&mut outcome, is_success);
    guard.finish(has_succeeded).await;
    outcome
}
