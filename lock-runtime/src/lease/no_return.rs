//! The point of no return: only one call per key passes it, even if that call later fails or its process dies.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;

use super::{Lease, LeaseInner, current};
use crate::error::LockError;
use crate::telemetry::{CALL_LINES, ResultOutcome, SETTING_LINES, log, log_or_print, report};

/// The state of a lease's point of no return.
#[derive(Debug, Default)]
pub(crate) struct NoReturn {
    /// The outcome of `point_of_no_return`. The first outcome is final, because withdrawing an earlier marker could
    /// otherwise delete a later one.
    outcome: OnceLock<Box<OnceCell<Result<(), LockError>>>>,
    has_requested_mark: AtomicBool,
    /// Whether the function has called `nothing_happened`.
    has_called_nothing_happened: AtomicBool,
    is_withdrawn: AtomicBool,
    /// Set if this lease's transaction conflicts with an enclosing function's in-doubt marker: it would either block
    /// the write or be unable to commit afterwards. The value says whether the transaction is in SQLite, because a
    /// transaction cannot affect a marker in another kind of database.
    excludes_marks: OnceLock<bool>,
    table: OnceLock<AssertUnwindSafe<Arc<dyn MarkTable>>>,
}

/// Stores a call's in-doubt marker in the database instead of on the nodes.
pub(crate) trait MarkTable: Send + Sync {
    fn is_in_sqlite(&self) -> bool;

    /// Writes the marker, and succeeds if the function may pass its point of no return. The marker is withdrawn on
    /// failure, or if the future is dropped.
    fn mark(self: Arc<Self>, lease: &LeaseInner) -> BoxFuture<'_, Result<(), LockError>>;

    /// Withdraws the marker. The withdrawal continues if the future is dropped.
    fn withdraw(self: Arc<Self>) -> BoxFuture<'static, Result<(), LockError>>;
}

impl fmt::Debug for dyn MarkTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MarkTable")
    }
}

const AFTER_NOTHING_HAPPENED: &str = "`point_of_no_return` cannot follow `nothing_happened`; return an error, and call the function again";

const IN_TRANSACTION: &str = "`point_of_no_return` cannot write its mark inside a transaction that has `isolation` or `once_per`, can run without Redis, or uses SQLite. \
    Pass the point first, and then call the function with `transaction`";

impl Lease {
    /// Implements [`point_of_no_return`](Self::point_of_no_return).
    pub(super) async fn pass_once(&self) -> Result<(), LockError> {
        let state = &self.0.no_return;
        let outcome = state.outcome.get_or_init(Box::default);
        let outcome = outcome.get_or_init(|| self.mark()).await.clone();
        if state.has_called_nothing_happened.load(Ordering::Acquire) {
            return Err(self.0.invalid(AFTER_NOTHING_HAPPENED));
        }
        outcome
    }

    /// Implements [`nothing_happened`](Self::nothing_happened).
    pub(super) async fn withdraw_mark(&self) -> Result<(), LockError> {
        let inner = self.inner();
        let state = &self.0.no_return;
        state
            .has_called_nothing_happened
            .store(true, Ordering::Release);
        let outcome = state.outcome.get_or_init(Box::default);
        let not_passed = || async { Err(inner.invalid(AFTER_NOTHING_HAPPENED)) };
        if outcome.get_or_init(not_passed).await.is_err() {
            return Ok(());
        }
        match (state.table.get(), inner.marks()) {
            // `shared` makes the boxed future `Sync`, so that the guarded function's future can be `Sync` too.
            (Some(table), _) => Arc::clone(table).withdraw().shared().await?,
            (None, Some(marks)) => marks.withdraw(inner.plan.result_ttl()).await?,
            (None, None) => return Err(inner.lost("it was released")),
        }
        state.is_withdrawn.store(true, Ordering::Release);
        Ok(())
    }

    async fn mark(&self) -> Result<(), LockError> {
        let inner = self.inner();
        let key = self.0.key().clone();
        if let Some(reason) = inner.plan.no_return_error() {
            return Err(inner.invalid(reason));
        }
        if let Some(table) = inner.no_return.table.get()
            && inner.runs_transaction_that_excludes_marks(table.is_in_sqlite())
        {
            return Err(inner.invalid(IN_TRANSACTION));
        }
        inner.warn_of_mark_in_redis();
        inner.check_valid()?;
        let is_first = !inner
            .no_return
            .has_requested_mark
            .swap(true, Ordering::AcqRel);
        let marked = match (inner.no_return.table.get(), inner.marks()) {
            (Some(table), _) if is_first => Arc::clone(table).mark(inner).shared().await,
            (None, Some(marks)) if is_first => {
                marks
                    .store(inner.plan.result_ttl(), &|| inner.check_valid())
                    .await
            }
            _ => {
                let reason = "an earlier `point_of_no_return` was cancelled before it had stored the in-doubt marker; call the function again";
                return Err(LockError::no_quorum(&key, reason, Vec::new()));
            }
        };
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
    pub(crate) fn check_valid(&self) -> Result<(), LockError> {
        self.left().map(drop).map_err(|end| self.lost_error(end))
    }

    #[cfg(feature = "remember")]
    pub(crate) fn keep_marks_in(&self, table: Arc<dyn MarkTable>) {
        self.no_return.table.get_or_init(|| AssertUnwindSafe(table));
    }

    pub(crate) fn exclude_marks(&self, is_in_sqlite: bool) {
        self.no_return.excludes_marks.get_or_init(|| is_in_sqlite);
    }

    /// Whether this thread is running a transaction under this lease that would block the write of the lease's
    /// in-doubt marker, or fail to commit after it. That applies with SQLite, `isolation` or `redis = optional`, because
    /// the transaction has claimed the marker's row. `is_in_sqlite` says whether the marker is stored in SQLite.
    fn runs_transaction_that_excludes_marks(&self, is_in_sqlite: bool) -> bool {
        let excludes = |lease: &&Arc<Lease>| {
            lease.0.no_return.excludes_marks.get() == Some(&is_in_sqlite)
                && lease.0.chain().any(|outer| std::ptr::eq(outer, self))
        };
        current::find(excludes).is_some()
    }

    /// Whether the function has passed its point of no return and not withdrawn the marker. If so, the key stays in
    /// doubt unless the function succeeds.
    pub(super) fn leaves_mark(&self) -> bool {
        self.is_past_no_return() && !self.no_return.is_withdrawn.load(Ordering::Acquire)
    }

    fn invalid(&self, reason: &str) -> LockError {
        LockError::invalid_call(self.key(), reason)
    }

    fn warn_of_mark_in_redis(&self) {
        let name = self.name();
        if self.plan.has_transaction() && SETTING_LINES.may_log(name, "mark").is_some() {
            log!(
                warn,
                name,
                "with `transaction`, the in-doubt marker of a point of no return is only in Redis; use `database` without `transaction`"
            );
        }
    }

    /// Whether the function has tried to write an in-doubt marker, in which case the nodes may have one for its key.
    pub(crate) fn has_requested_mark(&self) -> bool {
        self.no_return.has_requested_mark.load(Ordering::Acquire)
    }

    /// Whether `point_of_no_return` has told the body of an earlier call's marker, or has found that there is none.
    pub(crate) fn knows_of_earlier_mark(&self) -> bool {
        let outcome = self.no_return.outcome.get().and_then(|cell| cell.get());
        matches!(outcome, Some(Ok(()) | Err(LockError::InDoubt { .. })))
    }

    pub(crate) fn report_doubt(&self, reason: &'static str) {
        let name = self.name();
        self.metrics.result(ResultOutcome::InDoubt);
        if let Some(left_out) = CALL_LINES.may_log(name, reason) {
            report(move || log_or_print!(error, name, reason, left_out, "key in doubt"));
        }
    }
}

#[cfg(all(test, feature = "remember"))]
mod tests;
