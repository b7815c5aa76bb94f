//! Undoes the writes of a body with `once_per` that declines its request, and keeps the claim for storing the decline.

use crate::database::claimed_rows::ClaimError;
use crate::database::statements::{BEFORE_BODY, PROBE_TRANSACTION, UNDO_BODY};
use crate::database::{DatabaseError, Dialect, Session};
use crate::options::Plan;

/// The codes for a missing savepoint in PostgreSQL, and in SQLite, which has only its generic one.
const NO_SAVEPOINT: [&str; 2] = ["3B001", "1"];

/// Sets the savepoint, between the claim and the body.
pub(in crate::database) async fn prepare(session: &mut impl Session) -> Result<(), DatabaseError> {
    session.query(BEFORE_BODY, &[]).await.map(drop)
}

/// Whether a result declines its request. The JSON decides, so a retry gets a decline exactly if the writes were undone.
pub(super) fn is_decline(plan: &Plan, json: &[u8]) -> bool {
    let prefix = plan.decline_prefix();
    prefix.is_some_and(|prefix| json.starts_with(prefix.as_bytes()))
}

/// Rolls back to the savepoint.
pub(super) async fn undo_body(
    session: &mut impl Session,
) -> Result<Result<(), ClaimError>, DatabaseError> {
    // `ROLLBACK TO` would also recover from a failed statement, and so turn a deadlock into a final decline. SQLite
    // has no failed transactions, and would take the probe for the start of a new one.
    if session.dialect() == Dialect::Postgres {
        session.query(PROBE_TRANSACTION, &[]).await?;
    }
    match session.query(UNDO_BODY, &[]).await {
        Ok(_) => Ok(Ok(())),
        Err(error) if is_missing_savepoint(&error) => Ok(Err(ClaimError::Ended)),
        Err(error) => Err(error),
    }
}

fn is_missing_savepoint(error: &DatabaseError) -> bool {
    let code = error.code.as_deref();
    code.is_some_and(|code| NO_SAVEPOINT.contains(&code))
}
