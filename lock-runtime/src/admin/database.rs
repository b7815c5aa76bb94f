//! Administrative operations that cover both the nodes and the `lock_claims_v1` table.

use std::sync::Arc;
use std::time::Duration;

use super::check::{Finding, FindingKind, Report, Severity, check};
use super::listing::{Listing, list, pattern};
use super::reading::Reading;
use super::{Clear, Inspection, LockStatus, OTHER_PERMITS, ReceiptKind, clear, inspect};
use crate::database::limits::Limits;
use crate::database::receipt::Stored;
use crate::database::{Database, exposure, locked_row};
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::PROBE;
use crate::quorum::Quorum;
use crate::telemetry::log;
use crate::util::opaque::opaque_future;

/// How long to wait for a database connection, a row lock or a statement.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Administrative operations that cover the idempotency records in the `lock_claims_v1` table as well as the nodes.
///
/// Created by [`LockManager::with_database`](crate::LockManager::with_database). The operations still work on the table
/// while Redis is down, except for clearing an in-doubt marker. If the database fails, they return the same errors as a call with a transaction.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WithDatabase<D> {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) database: D,
}

/// The outcome of clearing a job run, a stored result or an in-doubt marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cleared {
    /// Whether only the database was cleared, because too few nodes responded or a new call took the lock. The nodes
    /// may still have their own copy.
    pub only_in_database: bool,
}

impl<D: Database> WithDatabase<D> {
    fn limits(&self, time: Duration) -> Limits<'_> {
        Limits {
            context: &self.quorum.context,
            ttl: time,
            max_wait: time,
            busy_after: Some(time),
        }
    }

    /// Like [`LockManager::inspect`](crate::LockManager::inspect), but includes the key's idempotency record.
    ///
    /// # Errors
    ///
    /// Returns an error if the key is invalid or the database fails.
    pub async fn inspect(&self, key: impl Into<LockKey>) -> Result<Inspection, LockError> {
        let (lock, _) = opaque_future(self.inspect_with_receipt(key.into())).await?;
        Ok(lock)
    }

    /// Inspects a key in the table and on the nodes, and also returns the raw idempotency record.
    ///
    /// The table is read first. An in-doubt marker without a lock therefore means that the function that set the marker
    /// has ended or has lost its lock.
    async fn inspect_with_receipt(
        &self,
        key: LockKey,
    ) -> Result<(Inspection, Option<Stored>), LockError> {
        super::check_key(&self.quorum, &key)?;
        let stored = locked_row::read(&self.database, self.limits(DATABASE_TIMEOUT), &key).await?;
        let lock = inspect(&self.quorum, key, OTHER_PERMITS, stored.clone()).await?;
        Ok((lock, stored))
    }

    /// Like [`LockManager::list`](crate::LockManager::list), but includes the job runs and in-doubt markers in the
    /// table. It may read every row whose key begins with `start`.
    ///
    /// # Errors
    ///
    /// Returns an error if both `start` and the prefix are empty, or if the database fails.
    pub async fn list(&self, start: &str, limit: usize) -> Result<Listing, LockError> {
        opaque_future(self.list_with_receipts(start, limit)).await
    }

    async fn list_with_receipts(&self, start: &str, limit: usize) -> Result<Listing, LockError> {
        pattern(&self.quorum, start)?;
        let limits = self.limits(DATABASE_TIMEOUT);
        let fetch_limit = limit.saturating_add(1);
        let receipts = locked_row::list(&self.database, limits, start, fetch_limit).await?;
        let mut listing = list(&self.quorum, start, limit, Some(receipts)).await?;
        // An in-doubt marker in Redis is resolved if the table has a result for its key.
        let may_be_resolved =
            |lock: &&mut Inspection| lock.doubt.is_some() && lock.receipt.is_none();
        for lock in listing.locks.iter_mut().filter(may_be_resolved) {
            let stored = locked_row::read(&self.database, self.limits(DATABASE_TIMEOUT), &lock.key);
            let table = Reading {
                receipt: stored.await?,
                ..Reading::default()
            };
            lock.receipt = table.receipt_kind();
            if let Some(result) = table.result() {
                lock.result.get_or_insert(result);
                lock.doubt = None;
            }
        }
        Ok(listing)
    }

    /// Like [`LockManager::check`](crate::LockManager::check), but also checks the table and the pool's permissions. It
    /// leaves the table unchanged.
    pub async fn check(&self) -> Report {
        opaque_future(self.check_nodes_and_table()).await
    }

    async fn check_nodes_and_table(&self) -> Report {
        let mut report = check(&self.quorum).await;
        let row = locked_row::lock(
            &self.database,
            self.limits(DATABASE_TIMEOUT),
            PROBE.into(),
            None,
        );
        let (severity, summary, impact, fix) =
            match async { row.await?.check_privileges().await }.await {
                Ok(roles) if !roles.is_empty() => (
                    Severity::Problem,
                    exposure::summary(&roles),
                    exposure::IMPACT,
                    exposure::fix(&roles),
                ),
                Ok(_) => (
                    Severity::Note,
                    "the table `lock_claims_v1` exists, and this user may change it".to_owned(),
                    "none, if the services use the same user",
                    "none".to_owned(),
                ),
                Err(error) => {
                    let reason = match error {
                        LockError::DatabaseDown { reason, .. }
                        | LockError::TransactionRefused { reason, .. } => reason.to_string(),
                        other => other.to_string(),
                    };
                    let summary = "the table `lock_claims_v1` cannot be used".to_owned();
                    (
                        Severity::Problem,
                        summary,
                        "each call with `database` fails",
                        reason,
                    )
                }
            };
        let position = report
            .findings
            .partition_point(|other| other.severity > severity);
        let finding = Finding {
            severity,
            kind: FindingKind::Database,
            nodes: Vec::new(),
            summary,
            impact: impact.to_owned(),
            fix,
        };
        report.findings.insert(position, finding);
        report
    }

    /// Clears a key's stored result or in-doubt marker in the table and on the nodes, so that the next call runs the
    /// function again.
    ///
    /// # Errors
    ///
    /// - [`Busy`](LockError::Busy) if the lock is held, because the function may be running.
    /// - [`InvalidCall`](LockError::InvalidCall) if the idempotency record is a job run.
    /// - [`NoQuorum`](LockError::NoQuorum) if too few nodes respond, and the table has an in-doubt marker or no record for
    ///   the key. A marker's function can outlive its lock, so **make sure that it has ended before you try again**.
    pub async fn clear_result(&self, key: impl Into<LockKey>) -> Result<Cleared, LockError> {
        opaque_future(self.clear(Clear::Result, key.into())).await
    }

    /// Clears a job's last run in the table and on the nodes, without starting a new run.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`clear_result`](Self::clear_result), except that `InvalidCall` means that the record
    /// is a stored result or an in-doubt marker.
    pub async fn clear_last_run(&self, key: impl Into<LockKey>) -> Result<Cleared, LockError> {
        opaque_future(self.clear(Clear::LastRun, key.into())).await
    }

    /// Clears the key's record in the table and then on the nodes. The order matters, because a call that finds a job
    /// run in the table copies it back to the nodes.
    async fn clear(&self, what: Clear, key: LockKey) -> Result<Cleared, LockError> {
        let (lock, seen) = self.inspect_with_receipt(key.clone()).await?;
        let busy =
            |left: Option<Duration>| LockError::busy(&key, left.unwrap_or_default(), Vec::new());
        let status = lock.status();
        if let LockStatus::Held { remaining, .. } | LockStatus::Forced { remaining, .. } = status {
            return Err(busy(remaining));
        } else if let LockStatus::Paused { remaining } = status {
            return Err(busy(remaining).paused_if(true));
        }
        let other = match (what, lock.receipt) {
            (Clear::Result, Some(ReceiptKind::JobRun)) => {
                Some("its idempotency record is a job's run; use `rerun` or `clear_last_run`")
            }
            (Clear::LastRun, Some(ReceiptKind::Stored | ReceiptKind::Mark)) => {
                Some("it has a result or an in-doubt marker; use `clear-result` or `clear_result`")
            }
            _ => None,
        };
        if let Some(reason) = other {
            return Err(LockError::invalid_call(&key, reason));
        }
        if lock.receipt == Some(ReceiptKind::Mark) && status != LockStatus::Free {
            let reason = "its in-doubt marker is not cleared, because too few lock nodes respond; its function can still be running even without its lock, so make sure that it has ended, and only then try again when Redis is back";
            return Err(LockError::no_quorum(&key, reason, Vec::new()));
        }
        if let Some(seen) = &seen {
            let row = locked_row::lock(
                &self.database,
                self.limits(DATABASE_TIMEOUT),
                key.clone(),
                None,
            )
            .await?;
            if row
                .found
                .as_ref()
                .is_some_and(|found| found.text != seen.text)
            {
                // The record has changed, so a function has run since the lock was inspected.
                row.roll_back().await;
                return Err(busy(None));
            }
            row.clear().await?;
            log!(
                warn,
                "idempotency record in the database cleared, so the function runs again"
            );
        }
        let only_in_database = match clear(&self.quorum, what, key).await {
            Err(LockError::NoQuorum { .. }) if seen.is_some() => true,
            // A new call has taken the lock. If the lock was free before, the nodes have nothing left to clear: they
            // would not have granted it while they had a result, or a last-run record that makes the job skip.
            Err(LockError::Busy { .. }) if seen.is_some() => status != LockStatus::Free,
            cleared => cleared.map(|()| false)?,
        };
        Ok(Cleared { only_in_database })
    }
}
