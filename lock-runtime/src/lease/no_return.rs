//! The point of no return: only one function of a key passes it, even if that function fails or its process dies.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::OnceCell;

use super::{Lease, LeaseInner};
use crate::error::LockError;
use crate::telemetry::{CALL_LINES, ResultOutcome, report};

/// The first outcome is final. Otherwise, taking back an earlier mark could delete a later one.
#[derive(Debug, Default)]
pub(crate) struct NoReturn {
    outcome: OnceLock<Box<OnceCell<Result<(), LockError>>>>,
    has_asked: AtomicBool,
}

impl Lease {
    /// Call this just before a step that must not be repeated, such as a charge at a provider that does not detect repeats. For the
    /// time of `remember`, only one function with this key gets `Ok`. Until that function returns, no lock that it has
    /// at this point stops it.
    ///
    /// It stores a mark on the nodes. A stored result deletes the mark, but an `Err` or a crash leaves it. So return a definite
    /// refusal, such as a declined card, as `Ok`.
    ///
    /// Needs the feature `remember`.
    ///
    /// ```
    /// # #[cfg(not(feature = "remember"))] fn main() {}
    /// # #[cfg(feature = "remember")] #[tokio::main] async fn main() {
    /// # use lock_runtime::{LockError, LockManager, distributed_lock};
    /// #[distributed_lock(key = "pay:{key}", ttl = "8s", remember = "24h", lease = lease)]
    /// async fn pay(key: u64) -> std::io::Result<u64> {
    ///     lease.point_of_no_return().await?;
    ///     Err(std::io::Error::other("the provider has not answered"))
    /// }
    ///
    /// let locks = LockManager::in_memory();
    /// assert!(locks.scope(pay(1)).await.is_err());
    /// let retry = locks.scope(pay(1)).await.unwrap_err().downcast();
    /// assert!(matches!(retry, Ok(LockError::InDoubt { .. })));
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`LockError::InDoubt`] if an earlier function has passed this point. Its process may still be running.
    /// - [`LockError::NoQuorum`] if too few nodes have stored the mark. It is taken back, so a retry can pass.
    /// - [`LockError::Lost`] if the lock is lost before the nodes have answered. The mark is taken back too.
    /// - [`LockError::InvalidCall`] without `remember`, or with `on_cancel = stop`.
    ///
    /// A second call in the same function returns the same outcome.
    pub async fn point_of_no_return(&self) -> Result<(), LockError> {
        let outcome = self.0.no_return.outcome.get_or_init(Box::default);
        outcome.get_or_init(|| self.mark()).await.clone()
    }

    async fn mark(&self) -> Result<(), LockError> {
        let (inner, key) = (self.inner(), self.0.options.first_key());
        if inner.options.remember.is_none() || !inner.options.finishes {
            let reason =
                "`point_of_no_return` needs `remember`, and does not work with `on_cancel = stop`";
            return Err(LockError::invalid_call(&key, reason));
        }
        let check_lease = || inner.left().map(drop).map_err(|end| inner.lost_error(end));
        check_lease()?;
        let is_first = !inner.no_return.has_asked.swap(true, Ordering::AcqRel);
        let Some(marks) = inner.marks().filter(|_| is_first) else {
            let reason = "has no mark, because an earlier `point_of_no_return` was cancelled; call the function again";
            return Err(LockError::no_quorum(&key, reason, Vec::new()));
        };
        let marked = marks.store(inner.options.result_life(), check_lease).await;
        match marked {
            Ok(()) => inner.pass_point(),
            Err(LockError::InDoubt { .. }) => inner.report_doubt(
                "an earlier call has passed its point of no return, and has no result",
            ),
            Err(_) => {}
        }
        marked
    }
}

impl LeaseInner {
    /// Whether the nodes may have a mark for its key.
    pub(crate) fn has_asked_for_mark(&self) -> bool {
        self.no_return.has_asked.load(Ordering::Acquire)
    }

    pub(super) fn report_doubt(&self, reason: &'static str) {
        let name = self.options.name;
        self.metrics.result(ResultOutcome::InDoubt);
        if let Some(left_out) = CALL_LINES.may_log(name, reason) {
            report(move || tracing::error!(name, reason, left_out, "key in doubt"));
        }
    }
}

#[cfg(all(test, feature = "remember"))]
mod tests;
