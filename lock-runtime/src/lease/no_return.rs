//! The point of no return: only one call per key passes it, even if that call later fails or its process dies.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;

use super::{Lease, LeaseInner, current, nesting};
use crate::error::LockError;
use crate::quorum::{Grant, Marks};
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

const EARLIER_CALL: &str = "an earlier call has passed its point of no return, and has no result";
const OWN_CALL: &str = "the function has passed its point of no return, and has no result";

const AFTER_NOTHING_HAPPENED: &str = "`point_of_no_return` cannot follow `nothing_happened`; return an error, and call the function again";

const IN_TRANSACTION: &str = "`point_of_no_return` cannot write its mark inside a transaction that has `isolation` or `once_per`, can run without Redis, or uses SQLite. \
    Pass the point first, and then call the function with `transaction`";

impl NoReturn {
    #[cfg(feature = "remember")]
    pub(crate) fn keep_marks_in(&self, table: Arc<dyn MarkTable>) {
        self.table.get_or_init(|| AssertUnwindSafe(table));
    }

    pub(crate) fn exclude_marks(&self, is_in_sqlite: bool) {
        self.excludes_marks.get_or_init(|| is_in_sqlite);
    }

    /// Whether the function has tried to write an in-doubt marker, in which case the nodes may have one for its key.
    pub(crate) fn has_requested_mark(&self) -> bool {
        self.has_requested_mark.load(Ordering::Acquire)
    }

    /// Whether `point_of_no_return` has told the body of an earlier call's marker, or has found that there is none.
    pub(crate) fn knows_of_earlier_mark(&self) -> bool {
        let outcome = self.outcome.get().and_then(|cell| cell.get());
        matches!(outcome, Some(Ok(()) | Err(LockError::InDoubt { .. })))
    }
}

/// Implements [`Lease::point_of_no_return`].
pub(super) async fn pass_once(lease: &LeaseInner) -> Result<(), LockError> {
    let state = &lease.no_return;
    let outcome = state.outcome.get_or_init(Box::default);
    let outcome = outcome.get_or_init(|| mark(lease)).await.clone();
    if state.has_called_nothing_happened.load(Ordering::Acquire) {
        return Err(LockError::invalid_call(lease.key(), AFTER_NOTHING_HAPPENED));
    }
    outcome
}

/// Implements [`Lease::nothing_happened`].
pub(super) async fn withdraw_mark(lease: &LeaseInner) -> Result<(), LockError> {
    let state = &lease.no_return;
    state
        .has_called_nothing_happened
        .store(true, Ordering::Release);
    let outcome = state.outcome.get_or_init(Box::default);
    let not_passed = || async { Err(LockError::invalid_call(lease.key(), AFTER_NOTHING_HAPPENED)) };
    if outcome.get_or_init(not_passed).await.is_err() {
        return Ok(());
    }
    match (state.table.get(), marks(lease)) {
        // `shared` makes the boxed future `Sync`, so that the guarded function's future can be `Sync` too.
        (Some(table), _) => Arc::clone(table).withdraw().shared().await?,
        (None, Some(marks)) => marks.withdraw(lease.plan.result_ttl()).await?,
        (None, None) => return Err(lease.lost("it was released")),
    }
    state.is_withdrawn.store(true, Ordering::Release);
    Ok(())
}

async fn mark(lease: &LeaseInner) -> Result<(), LockError> {
    let (state, key) = (&lease.no_return, lease.key());
    if let Some(reason) = lease.plan.no_return_error() {
        return Err(LockError::invalid_call(key, reason));
    }
    if let Some(table) = state.table.get()
        && runs_transaction_that_excludes_marks(lease, table.is_in_sqlite())
    {
        return Err(LockError::invalid_call(key, IN_TRANSACTION));
    }
    warn_of_mark_in_redis(lease);
    lease.check_valid()?;
    let is_first = !state.has_requested_mark.swap(true, Ordering::AcqRel);
    let marked = match (state.table.get(), marks(lease)) {
        (Some(table), _) if is_first => Arc::clone(table).mark(lease).shared().await,
        (None, Some(marks)) if is_first => {
            let ttl = lease.plan.result_ttl();
            marks.store(ttl, &|| lease.check_valid()).await
        }
        _ => {
            let reason = "an earlier `point_of_no_return` was cancelled before it had stored the in-doubt marker; call the function again";
            return Err(LockError::no_quorum(key, reason, Vec::new()));
        }
    };
    match marked {
        Ok(()) => nesting::pass_point(lease),
        Err(LockError::InDoubt { .. }) => report_doubt(lease, EARLIER_CALL),
        Err(_) => {}
    }
    marked
}

/// Returns a handle to the key's in-doubt markers on the nodes. Returns `None` after the release, or if the lock has no
/// fencing token.
pub(crate) fn marks(lease: &LeaseInner) -> Option<Marks> {
    lease.held.read(lease.key(), Grant::marks)
}

/// Returns a handle to the in-doubt markers that earlier calls left on the nodes. It cannot write one.
pub(crate) fn earlier_marks(lease: &LeaseInner) -> Result<Marks, LockError> {
    let reason = "cannot look for an in-doubt marker";
    let marks = lease.held.read(lease.key(), Grant::earlier_marks);
    marks.ok_or_else(|| LockError::no_quorum(lease.key(), reason, Vec::new()))
}

/// Whether this thread is running a transaction under the lease that would block the write of its in-doubt marker, or fail
/// to commit after it. That applies with SQLite, `isolation` or `redis = optional`, because the transaction has claimed the
/// marker's row. `is_in_sqlite` says whether the marker is stored in SQLite.
fn runs_transaction_that_excludes_marks(lease: &LeaseInner, is_in_sqlite: bool) -> bool {
    let excludes = |running: &&Arc<Lease>| {
        running.0.no_return.excludes_marks.get() == Some(&is_in_sqlite)
            && running.0.chain().any(|outer| std::ptr::eq(outer, lease))
    };
    current::find(excludes).is_some()
}

fn warn_of_mark_in_redis(lease: &LeaseInner) {
    let name = lease.name();
    if lease.plan.has_transaction() && SETTING_LINES.may_log(name, "mark").is_some() {
        log!(
            warn,
            name,
            "with `transaction`, the in-doubt marker of a point of no return is only in Redis; use `database` without `transaction`"
        );
    }
}

/// Reports a function that has passed its point of no return, and has neither withdrawn the marker nor succeeded.
pub(super) fn report_remaining_mark(lease: &LeaseInner) {
    if lease.nesting.is_past_no_return()
        && !lease.no_return.is_withdrawn.load(Ordering::Acquire)
        && !lease.ending.has_succeeded()
    {
        report_doubt(lease, OWN_CALL);
    }
}

pub(crate) fn report_doubt(lease: &LeaseInner, reason: &'static str) {
    let name = lease.name();
    lease.held.metrics.result(ResultOutcome::InDoubt);
    if let Some(left_out) = CALL_LINES.may_log(name, reason) {
        report(move || log_or_print!(error, name, reason, left_out, "key in doubt"));
    }
}

#[cfg(all(test, feature = "remember"))]
mod tests;
