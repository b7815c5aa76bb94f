//! Reports how a call begins and ends: in its span, in the metrics, and in the log.

use super::Guard;
use super::acquire::Wait;
use super::outcome::NotRun;
use crate::error::{LockError, Redacted, without_keys};
use crate::lease::{Lease, LeaseInner};
use crate::quorum::NotAcquired;
use crate::quorum::expiry::End;
use crate::telemetry::{
    CALL_LINES, CallMetrics, Cancellation, OUTAGE_LINES, Outcome, ResultOutcome, TransactionOutcome,
};

impl Guard {
    /// The wait is over. `not_run`: why the body does not run.
    pub(super) fn report_start(&self, wait: Wait, not_run: Option<&NotRun>) {
        let outcome = match not_run {
            None => Outcome::Acquired,
            Some(NotRun::Stored(_)) => Outcome::Done,
            Some(NotRun::Error(error)) => Outcome::of(error),
        };
        self.span.waited(not_run.is_none(), wait.attempts);
        if let Some(counted) = wait.counted {
            if not_run.is_some_and(NotRun::is_done) && self.lease.is_some() {
                counted.metrics().transaction(TransactionOutcome::Replayed);
            }
            if let Some(NotRun::Error(error)) = not_run {
                self.report_error(counted.metrics(), error);
            }
            counted.ended(outcome);
        }
        if not_run.is_some() {
            self.span.end(outcome.label());
        }
    }

    /// Counts a call with `remember` whose body does not run.
    pub(super) fn report_replay(&self, error: Option<&LockError>) {
        let outcome = match error {
            _ if self.request.options.remember.is_none() => return,
            None => ResultOutcome::Replayed,
            Some(LockError::Conflict { .. }) => ResultOutcome::Conflict,
            Some(LockError::Unreadable { .. }) => ResultOutcome::Unreadable,
            Some(LockError::NodesFull { .. }) => ResultOutcome::Full,
            Some(_) => return,
        };
        if let Ok(manager) = self.request.find_manager() {
            manager.meters.of(self.request.options.name).result(outcome);
        }
    }

    /// The body is about to be dropped halfway.
    pub(super) fn report_cancellation(&self) {
        if !std::thread::panicking() {
            let lease = self.held().inner();
            lease.quorum.counters.cancelled.add();
            lease.metrics.cancelled(Cancellation::Stopped);
        }
    }

    /// The end of `lock` stops the body. Returns the error of the call.
    pub(super) fn report_stop(&self, lock: &LeaseInner, end: End) -> LockError {
        let error = match lock.lost_error(end) {
            LockError::Lost { key, reason, .. } if self.held().inner().awaits_commit() => {
                let fix = "look in the database before you repeat the work";
                let reason = format!(
                    "a function inside it was committing when it was lost, because {reason}; {fix}"
                );
                let reason = reason.into();
                LockError::CommitUnknown { key, reason }
            }
            lost => lost,
        };
        let name = lock.options.name;
        if let Some(left_out) = CALL_LINES.may_log(name, "stopped") {
            tracing::error!(name, error = %Redacted(&error), left_out, "function stopped: its lock was lost");
        }
        self.span.end(TransactionOutcome::Lost.label());
        error
    }

    /// The body has ended, and its success is stored or on its way. `Ok` says whether it has succeeded.
    pub(super) fn report_end(&self, ended: Result<bool, &LockError>) {
        let metrics = &self.held().inner().metrics;
        match ended {
            Err(error) => self.report_error(metrics, error),
            Ok(_) if !self.request.options.has_transaction => {}
            Ok(false) => metrics.transaction(TransactionOutcome::Failed),
            Ok(true) => {
                metrics.transaction(TransactionOutcome::Committed);
                metrics.result(ResultOutcome::Fresh);
            }
        }
        self.span.end("done");
    }

    fn report_error(&self, metrics: &CallMetrics, error: &LockError) {
        let Some(outcome) = TransactionOutcome::of(error) else {
            return;
        };
        metrics.transaction(outcome);
        self.span.end(outcome.label());
        // An error without the lock is logged as a refusal.
        let name = self.request.options.name;
        if self.lease.is_some()
            && let Some(left_out) = CALL_LINES.may_log(name, outcome.label())
        {
            tracing::error!(name, error = %Redacted(error), left_out, "transaction failed");
        }
    }
}

/// A body has ended in its task after its caller was dropped.
pub(super) fn report_without_caller(lease: &LeaseInner, ended: Cancellation, error: Option<&str>) {
    lease.metrics.cancelled(ended);
    if ended == Cancellation::Finished {
        return;
    }
    lease.quorum.counters.failed_without_caller.add();
    let (name, outcome) = (lease.options.name, ended.label());
    if let Some(left_out) = CALL_LINES.may_log(name, outcome) {
        let error = without_keys(error.unwrap_or("unknown"), &lease.options.keys);
        tracing::error!(
            name,
            outcome,
            error,
            left_out,
            "function failed after its caller was dropped"
        );
    }
}

/// Logs the result of a call. A busy lock or a shutdown is no failure. Keys may only appear at the level `DEBUG`.
pub(super) fn log_acquisition(
    name: &'static str,
    lease: &Result<Lease, NotAcquired>,
    attempts: u32,
) {
    let error = match lease {
        Ok(lease) => {
            tracing::debug!(name, key = lease.key(), attempts, "lock acquired");
            if let Some(left_out) = OUTAGE_LINES.succeeded(name) {
                tracing::info!(name, left_out, "lock acquired again");
            }
            return;
        }
        Err(NotAcquired::Done(_)) => return,
        Err(NotAcquired::Refused(error)) => error,
    };
    tracing::debug!(name, %error, attempts, "lock not acquired");
    match error {
        LockError::Busy { .. }
        | LockError::AlreadyDone { .. }
        | LockError::NotDue { .. }
        | LockError::ShuttingDown { .. } => {}
        LockError::NoQuorum { .. } => {
            if let Some(left_out) = OUTAGE_LINES.may_log(name, "no quorum") {
                let error = Redacted(error);
                tracing::error!(name, %error, left_out, "lock not acquired: too many lock nodes are unavailable");
            }
        }
        _ => {
            if let Some(left_out) = CALL_LINES.may_log(name, "refused") {
                tracing::error!(name, error = %Redacted(error), left_out, "lock refused");
            }
        }
    }
}
