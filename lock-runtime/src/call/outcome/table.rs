//! The [`Outcome`] for `database` without `transaction`. The table stores the result and the in-doubt marker, and the
//! body gets no connection.

use std::fmt;
use std::sync::Arc;

use super::transaction::while_held;
use super::{Json, NotRun, Outcome, RETURNED_EARLY, Store, Success, log_missing_value};
use crate::database::health::probe;
use crate::database::limits::Limits;
use crate::database::results::ResultRow;
use crate::database::{Database, SharedDatabase, receipt};
use crate::error::{LockError, Redacted};
use crate::key::LockKey;
use crate::lease::{LeaseInner, no_return};
use crate::manager::LockRequest;
use crate::options::Storage;
use crate::telemetry::{CALL_LINES, ResultOutcome, log_or_print};

/// The `Outcome` for a call with `database` but no `transaction`. It owns a handle to the pool.
#[derive(Debug)]
pub struct ResultsIn<D>(D);

/// Creates the `Outcome` for a call that stores its result in `database`.
pub fn results_in<D: SharedDatabase>(database: &D) -> ResultsIn<D::Shared> {
    ResultsIn(database.share())
}

/// The `Store` for a call that found no result in the table. It writes the body's result to the key's row.
pub struct OpenRow<D>(Arc<ResultRow<D>>);

impl<D> fmt::Debug for OpenRow<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenRow").finish_non_exhaustive()
    }
}

impl<D: Database + Send + 'static> Outcome for ResultsIn<D> {
    const STORAGE: Storage = Storage::Table;

    type Open = (OpenRow<D>, ());

    fn pool_address(&self) -> Option<usize> {
        self.0.__pool_address()
    }

    fn probe(
        &self,
        limits: Limits<'_>,
        key: &LockKey,
    ) -> impl Future<Output = Result<(), LockError>> + Send {
        Box::pin(probe(&self.0, limits, key))
    }

    fn find(
        self,
        request: &LockRequest,
        lease: &LeaseInner,
    ) -> impl Future<Output = Result<Self::Open, NotRun>> + Send {
        // Box this future, so that it does not enlarge calls that are still waiting for their lock.
        Box::pin(async move {
            let manager = request.find_manager().map_err(NotRun::Error)?;
            let checked = while_held(lease, manager.key_check.before_call(&self.0, lease)).await;
            checked.map_err(NotRun::Error)?;

            let row = Arc::new(ResultRow::new(self.0, lease));
            let found = while_held(lease, row.find_result()).await;
            if let Some(result) = found.map_err(NotRun::Error)? {
                return Err(NotRun::Stored(result.into()));
            }
            lease.no_return.keep_marks_in(row.clone());
            Ok((OpenRow(row), ()))
        })
    }
}

impl<D: Database + Send + 'static> Store for OpenRow<D> {
    const COMMITS: bool = true;

    /// Writes the result to the table. The body's work cannot be undone, so a failed write is logged and counted but
    /// does not fail the call. Only another call's in-doubt marker does, because the result could contradict that call.
    async fn store(self, lease: &LeaseInner, json: Option<Json>) -> Result<Success, LockError> {
        log_missing_value(lease, json.as_ref());
        let json = json.unwrap_or_else(|| Err("it has no value".into()));
        let name = lease.name();
        let text = receipt::result(&lease.plan, &json);
        let stored = self.0.store(&text).await;
        let (outcome, success, reason) = match stored {
            Ok(None) if json.is_ok() => (ResultOutcome::Fresh, Success::Committed, None),
            Ok(None) => (ResultOutcome::WithoutValue, Success::Committed, None),
            Ok(Some(first)) => {
                let reason = "another run has stored its result first".to_owned();
                let success = Success::Superseded(first);
                (ResultOutcome::Superseded, success, Some(reason))
            }
            Err(refusal @ (LockError::InDoubt { .. } | LockError::Conflict { .. })) => {
                no_return::report_doubt(lease, RETURNED_EARLY);
                return Err(refusal);
            }
            Err(error) => {
                lease.context().counters.results_unconfirmed.add();
                let risk = if self.0.store_later(text) {
                    "the process keeps trying"
                } else {
                    "the function may run again"
                };
                let reason = format!("{risk}: {}", Redacted(&error));
                let success = Success::Unconfirmed;
                (ResultOutcome::Unconfirmed, success, Some(reason))
            }
        };
        lease.held.metrics.result(outcome);
        if let Some(reason) = reason
            && let Some(left_out) = CALL_LINES.may_log(name, outcome.label())
        {
            log_or_print!(error, name, reason, left_out, "result not stored");
        }
        Ok(success)
    }

    async fn undo(self, _: &LeaseInner) {}
}
