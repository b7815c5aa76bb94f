//! The tools for operators, for the nodes and the table together.

use std::sync::Arc;
use std::time::Duration;

use super::check::{Finding, FindingKind, Report, Severity, check};
use super::inspection::{Inspection, LockStatus, ReceiptKind};
use super::listing::{Listing, list, pattern};
use super::{Clear, clear, inspect_all};
use crate::database::limits::Limits;
use crate::database::receipt::Stored;
use crate::database::{Database, locked_row};
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::PROBE;
use crate::quorum::Quorum;

/// For a connection, for a locked row, and for a statement.
const PATIENCE: Duration = Duration::from_secs(10);

/// The operations of an operator that also cover the receipts and marks in the table `lock_claims_v1`. They still answer for the table while
/// Redis is down. Created by [`LockManager::with_database`](crate::LockManager::with_database).
///
/// If the database fails, they return the same errors as a call with a transaction.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WithDatabase<D> {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) max_ttl: Duration,
    pub(crate) database: D,
}

/// A run, a result or a mark is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cleared {
    /// Too few nodes have answered. So they may still have their own record, and the function may still be running.
    pub only_in_database: bool,
}

impl<D: Database> WithDatabase<D> {
    fn limits(&self, time: Duration) -> Limits<'_> {
        Limits {
            quorum: &self.quorum,
            ttl: time,
            patience: time,
            busy_after: Some(time),
        }
    }

    /// [`LockManager::inspect`](crate::LockManager::inspect), with the receipt of the key.
    ///
    /// # Errors
    ///
    /// The key is invalid, or the database has failed.
    pub async fn inspect(&self, key: impl Into<LockKey>) -> Result<Inspection, LockError> {
        Ok(self.look(key.into()).await?.0)
    }

    /// It reads the table first. So if it finds a mark and no lock, the function of that mark has ended or has lost its lock.
    async fn look(&self, key: LockKey) -> Result<(Inspection, Option<Stored>), LockError> {
        super::check_key(&self.quorum, &key)?;
        let stored = locked_row::read(&self.database, self.limits(PATIENCE), &key).await?;
        let mut lock = inspect_all(&self.quorum, key).await?;
        if let Some(stored) = &stored {
            lock.add(stored);
        }
        Ok((lock, stored))
    }

    /// [`LockManager::list`](crate::LockManager::list), with the runs and marks in the table. It reads all rows that begin with `start`.
    ///
    /// # Errors
    ///
    /// Both `start` and the prefix are empty, or the database has failed.
    pub async fn list(&self, start: &str, limit: usize) -> Result<Listing, LockError> {
        pattern(&self.quorum, start)?;
        let (limits, least) = (self.limits(PATIENCE), limit.saturating_add(1));
        let receipts = locked_row::list(&self.database, limits, start, least).await?;
        let mut listing = list(&self.quorum, start, limit, Some(receipts)).await?;
        // A result in the table ends the doubt of a mark in Redis.
        let may_be_resolved =
            |lock: &&mut Inspection| lock.doubt.is_some() && lock.receipt.is_none();
        for lock in listing.locks.iter_mut().filter(may_be_resolved) {
            if let Some(stored) =
                locked_row::read(&self.database, self.limits(PATIENCE), &lock.key).await?
            {
                lock.add(&stored);
            }
        }
        Ok(listing)
    }

    /// [`LockManager::check`](crate::LockManager::check), and a test of the table and of the permissions of this pool. It changes nothing.
    pub async fn check(&self) -> Report {
        let mut report = check(&self.quorum, self.max_ttl).await;
        let row = locked_row::lock(&self.database, self.limits(PATIENCE), PROBE.into(), None);
        let (severity, summary, impact, fix) = match async { row.await?.may_delete().await }.await {
            Ok(()) => (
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
        let place = report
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
        report.findings.insert(place, finding);
        report
    }

    /// Clears the result or the mark of a key, in the table and on the nodes. The next call runs the function again.
    ///
    /// # Errors
    ///
    /// [`Busy`](LockError::Busy) if the lock is held, because the function may be running. [`InvalidCall`](LockError::InvalidCall) if the
    /// receipt is that of a job. [`NoQuorum`](LockError::NoQuorum) if the nodes have failed and the table has no receipt.
    pub async fn clear_result(&self, key: impl Into<LockKey>) -> Result<Cleared, LockError> {
        self.clear(Clear::Result, key.into()).await
    }

    /// Clears the last run of a job, in the table and on the nodes. It starts no run.
    ///
    /// # Errors
    ///
    /// The errors of [`clear_result`](Self::clear_result). `InvalidCall` is for a result or a mark.
    pub async fn clear_last_run(&self, key: impl Into<LockKey>) -> Result<Cleared, LockError> {
        self.clear(Clear::LastRun, key.into()).await
    }

    /// The table comes first, because a call that finds the receipt of a run copies it to the nodes.
    async fn clear(&self, what: Clear, key: LockKey) -> Result<Cleared, LockError> {
        let (lock, seen) = self.look(key.clone()).await?;
        let busy =
            |left: Option<Duration>| LockError::busy(&key, left.unwrap_or_default(), Vec::new());
        let status = lock.status();
        if let LockStatus::Held { remaining, .. } | LockStatus::Forced { remaining, .. } = status {
            return Err(busy(remaining));
        }
        let other = match (what, lock.receipt) {
            (Clear::Result, Some(ReceiptKind::JobRun)) => {
                Some("its receipt is the run of a job; use `rerun` or `clear_last_run`")
            }
            (Clear::LastRun, Some(ReceiptKind::Stored | ReceiptKind::Mark)) => {
                Some("it has a result or a mark; use `clear-result` or `clear_result`")
            }
            _ => None,
        };
        if let Some(reason) = other {
            return Err(LockError::invalid_call(&key, reason));
        }
        if let Some(seen) = &seen {
            let row =
                locked_row::lock(&self.database, self.limits(PATIENCE), key.clone(), None).await?;
            if row
                .found
                .as_ref()
                .is_some_and(|found| found.text != seen.text)
            {
                // A function has run since the look at its lock.
                row.leave().await;
                return Err(busy(None));
            }
            row.clear().await?;
            tracing::warn!("receipt in the database cleared, so the function runs again");
        }
        let only_in_database = match clear(&self.quorum, what, key, self.max_ttl).await {
            Err(LockError::NoQuorum { .. }) if seen.is_some() => true,
            // A new call has begun. If the nodes had a result or a record, they would not have granted its lock.
            Err(LockError::Busy { .. }) if seen.is_some() => status != LockStatus::Free,
            cleared => cleared.map(|()| false)?,
        };
        Ok(Cleared { only_in_database })
    }
}
