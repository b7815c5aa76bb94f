//! Ends a body's transaction, by either committing it with its idempotency record or rolling it back.

use std::time::Duration;

use super::{decline, early_end, standby};
use crate::database::claimed_rows::{ClaimError, Rows};
use crate::database::failure::{
    Cause, FIX_SETTINGS, Step, refused, slow_commit_error, to_lock_error,
};
use crate::database::limits::{Limits, discard_on_timeout};
use crate::database::{DatabaseError, Dialect, Session, receipt};
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::telemetry::{CALL_LINES, Loss, log};

/// Verifies the claim, writes the idempotency record if the call has one, and commits. With `remember`, `json` is the
/// serialized result or the reason it cannot be stored. If that result is a decline, only the record commits.
pub(crate) async fn commit(
    session: &mut impl Session,
    rows: &Rows,
    lease: &LeaseInner,
    json: Option<Result<Vec<u8>, String>>,
) -> Result<(), LockError> {
    let limits = Limits::of(lease.context(), &lease.plan);
    if matches!(&json, Some(Ok(json)) if decline::is_decline(&lease.plan, json)) {
        let undone = limits.with_timeout(decline::undo_body(session)).await;
        check_step(undone, session, lease, false).await?;
    }
    write_record(session, rows, lease, json, limits).await?;
    send_commit(session, lease, limits).await
}

/// Ends the claim and writes the idempotency record.
async fn write_record(
    session: &mut impl Session,
    rows: &Rows,
    lease: &LeaseInner,
    json: Option<Result<Vec<u8>, String>>,
    limits: Limits<'_>,
) -> Result<(), LockError> {
    let json = match json.transpose() {
        Ok(json) => json,
        Err(reason) => {
            let error = refused(
                lease.key().clone(),
                format!("its result cannot be stored: {reason}"),
            );
            return Err(roll_back_after(error, lease, session, false).await);
        }
    };

    let (receipt, ttl) = receipt::encode(&lease.plan, rows.owner(), json);
    let ended = limits
        .with_timeout(rows.end(session, &receipt, ttl.as_millis()))
        .await;
    let has_lost_claim = matches!(ended, Ok(Ok(Err(_))));
    check_step(ended, session, lease, has_lost_claim).await
}

/// The outcome of a step between the body and the commit. The outer error is a timeout.
type StepOutcome = Result<Result<Result<(), ClaimError>, DatabaseError>, Duration>;

/// Converts the outcome of a step to the call's error. If the step has failed on a responsive connection, rolls back.
async fn check_step(
    outcome: StepOutcome,
    session: &mut impl Session,
    lease: &LeaseInner,
    has_lost_claim: bool,
) -> Result<(), LockError> {
    let key = lease.key().clone();
    let is_rejected = matches!(&outcome, Ok(Err(error)) if error.code.is_some());
    let error = match discard_on_timeout(outcome, session) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(cause)) => claim_error(lease, cause),
        Err(error) => to_lock_error(key, Step::End, &add_idle_timeout_hint(lease, error)),
    };

    if is_rejected || may_leave_transaction_open(&error) {
        return Err(roll_back_after(error, lease, session, has_lost_claim).await);
    }
    Err(error)
}

async fn send_commit(
    session: &mut impl Session,
    lease: &LeaseInner,
    limits: Limits<'_>,
) -> Result<(), LockError> {
    let committed = limits.with_timeout(standby::commit(session)).await;
    let may_be_slow_trigger = committed.is_err() && session.dialect() == Dialect::Postgres;
    let Err(error) = discard_on_timeout(committed, session) else {
        return Ok(());
    };

    let key = lease.key().clone();
    if may_be_slow_trigger {
        return Err(slow_commit_error(key, &error));
    }

    let error = to_lock_error(key, Step::Commit, &error);
    if may_leave_transaction_open(&error) {
        // Skip the check for an early end, because PostgreSQL ends the transaction when it rejects a commit. SQLite
        // keeps it open, so the rollback is still needed.
        let rolled_back = limits.with_timeout(session.rollback()).await;
        drop(discard_on_timeout(rolled_back, session));
    }
    Err(error)
}

/// Whether the error can leave a transaction open on a responsive connection. After a timeout, a rollback would only
/// time out again, so the session cleans up when it is dropped.
fn may_leave_transaction_open(error: &LockError) -> bool {
    matches!(
        error,
        LockError::Lost { .. } | LockError::TransactionRefused { .. }
    )
}

/// Rolls back because of `error`, and returns the error to report.
async fn roll_back_after(
    error: LockError,
    lease: &LeaseInner,
    session: &mut impl Session,
    has_lost_claim: bool,
) -> LockError {
    match roll_back(lease, session, has_lost_claim).await {
        Rollback::NotCommitted => error,
        Rollback::EndedEarly => lease.lost(ENDED_EARLY_REASON),
    }
}

pub(crate) enum Rollback {
    /// The transaction was rolled back, or ends with its connection.
    NotCommitted,
    /// A body with `remember` had ended the transaction itself, so a part of its work may be committed.
    EndedEarly,
}

/// Rolls back the body's transaction. If that has ended early, tries to write an in-doubt marker instead.
/// `has_lost_claim` says that the body has succeeded, but its claim was gone at the end.
pub(crate) async fn roll_back(
    lease: &LeaseInner,
    session: &mut impl Session,
    has_lost_claim: bool,
) -> Rollback {
    let limits = Limits::of(lease.context(), &lease.plan);
    if session.dialect() == Dialect::Sqlite && lease.plan.stored().is_some() {
        let has_ended = early_end::mark_and_roll_back(session, lease, has_lost_claim);
        return match discard_on_timeout(limits.with_timeout(has_ended).await, session) {
            Ok(true) => Rollback::EndedEarly,
            Ok(false) | Err(_) => Rollback::NotCommitted,
        };
    }
    let rolled_back = match early_end::has_ended_early(session, lease).await {
        Ok(true) => {
            early_end::mark_in_doubt(session, lease).await;
            return Rollback::EndedEarly;
        }
        // The database is not responding, so a rollback would only wait for another timeout.
        Err(error) if Cause::of(&error) == Cause::Down => Err(error),
        Ok(false) | Err(_) => {
            discard_on_timeout(limits.with_timeout(session.rollback()).await, session)
        }
    };
    let name = lease.name();
    // Log the likely cause, because the driver error that the body returned does not mention our idle timeout.
    if let Err(error) = rolled_back
        && may_be_idle_timeout(lease, &error)
        && let Some(left_out) = CALL_LINES.may_log(name, "paused")
    {
        let error = add_idle_timeout_hint(lease, error);
        log!(warn, name, %error, left_out, "transaction ended by the database");
    }
    Rollback::NotCommitted
}

fn may_be_idle_timeout(lease: &LeaseInner, error: &DatabaseError) -> bool {
    let plan = &lease.plan;
    plan.locks_rows() && lease.held.age() >= plan.lock.ttl && Cause::of(error) == Cause::Down
}

fn add_idle_timeout_hint(lease: &LeaseInner, mut error: DatabaseError) -> DatabaseError {
    if may_be_idle_timeout(lease, &error) {
        error.message = format!(
            "{error} (the function must not pause for longer than its ttl of {:?} between two statements on its transaction, \
             which also happens if a helper queries the pool and waits for that transaction's rows or for a connection)",
            lease.plan.lock.ttl
        );
    }
    error
}

fn claim_error(lease: &LeaseInner, cause: ClaimError) -> LockError {
    match cause {
        ClaimError::OtherTable => {
            let cause = "`lock_claims_v1` is now another table than at the claim";
            refused(lease.key().clone(), format!("{cause}; {FIX_SETTINGS}"))
        }
        ClaimError::Ended => lease.lost(ENDED_EARLY_REASON),
        ClaimError::Lost => {
            lease.held.lose(Loss::Taken);
            lease.lost(CLAIM_LOST_REASON)
        }
    }
}

const ENDED_EARLY_REASON: &str = "its transaction has ended early, or its settings were reset, so a part of its work may be committed. \
    Return each error of the database, and send no `COMMIT`, `ROLLBACK` or `RESET ALL`";
const CLAIM_LOST_REASON: &str = "a later call has claimed it in the database or has stored a record, or its row was deleted, so it was rolled back";
