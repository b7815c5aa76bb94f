//! Detects a body that ended its transaction early, for example by cancelling `tx.begin()`. The body's later statements
//! then autocommit. With `remember`, the call writes an in-doubt marker so that a retry does not repeat them.

use std::time::Duration;

use super::standby;
use crate::database::failure::Cause;
use crate::database::limits::{Limits, discard_on_timeout};
use crate::database::receipt::{Mark, Stored, split_number};
use crate::database::statements::{HAS_CHANGED_ROW, MARK_EARLY_END, PROBE_TRANSACTION};
use crate::database::{DatabaseError, Dialect, Session};
use crate::lease::{LeaseInner, no_return};
use crate::options::Plan;
use crate::telemetry::{CALL_LINES, log};

const REASON: &str = "the function has ended its transaction early";

/// Returns whether a body with `remember` has definitely ended its PostgreSQL transaction.
///
/// Only a "no active transaction" error proves this, since a failed statement or `RESET ALL` leaves the transaction
/// open.
pub(super) async fn has_ended_early(
    session: &mut impl Session,
    lease: &LeaseInner,
) -> Result<bool, DatabaseError> {
    if lease.plan.stored().is_none() || session.dialect() != Dialect::Postgres {
        return Ok(false);
    }
    let limits = Limits::of(lease.context(), &lease.plan);
    let mut may_be_stale = true;
    loop {
        let probed = limits
            .with_timeout(session.query(PROBE_TRANSACTION, &[]))
            .await;
        let Err(error) = discard_on_timeout(probed, session) else {
            return Ok(false);
        };
        match error.code.as_deref() {
            Some("25P01") => return Ok(true),
            Some("25P02") => return Ok(false),
            // The first error can belong to a statement that the body cancelled, so retry once.
            Some(_) if std::mem::take(&mut may_be_stale) => {}
            _ => return Err(error),
        }
    }
}

/// Writes an in-doubt marker and reports the outcome. This reuses the call's connection, because the pool may have no
/// other, and then discards it.
pub(super) async fn mark_in_doubt(session: &mut impl Session, lease: &LeaseInner) {
    let limits = Limits::of(lease.context(), &lease.plan);
    let marked = limits.with_timeout(write_mark(session, lease)).await;
    match discard_on_timeout(marked, session) {
        Ok(()) => no_return::report_doubt(lease, REASON),
        Err(error) => report_missing_mark(lease, &error),
    }
    session.discard();
}

fn report_missing_mark(lease: &LeaseInner, error: &DatabaseError) {
    let name = lease.name();
    if let Some(left_out) = CALL_LINES.may_log(name, "ended early") {
        log!(error, name, %error, left_out, "transaction ended early, and a retry may repeat its work");
    }
}

async fn write_mark(session: &mut impl Session, lease: &LeaseInner) -> Result<(), DatabaseError> {
    let plan = &lease.plan;
    let dialect = session.dialect();
    let key = plan.lock.key.prefixed(&lease.context().prefix);
    // The driver may still consider the transaction open.
    drop(session.rollback().await);
    session.begin(dialect.begin_claim(plan.lock.ttl)).await?;
    let response = session
        .query(&dialect.receipts().lock, &[key.as_bytes()])
        .await?;
    if let Some((now, found)) = response.as_deref().and_then(split_number)
        && Stored::parse(found).is_none()
    {
        let mark = new_mark(plan);
        let text = mark.encode();
        let expiry = (u128::from(now) + mark.left.as_millis()).to_string();
        let parameters = [&text, expiry.as_bytes(), key.as_bytes()];
        session
            .query(&dialect.receipts().write, &parameters)
            .await?;
    }
    standby::commit(session).await
}

/// Rolls back the SQLite transaction of a body with `remember`, and returns whether it had ended early.
///
/// SQLite has no statement that tests for an open transaction without opening one. So this writes the marker first,
/// and the rollback removes it again if the transaction is still open.
pub(super) async fn mark_and_roll_back(
    session: &mut impl Session,
    lease: &LeaseInner,
    has_lost_claim: bool,
) -> Result<bool, DatabaseError> {
    // SQLite ends a transaction by itself after some failed writes, and a body that returns that error has committed
    // nothing. This is a separate read, because even an `INSERT` of no row would wait for another writer.
    if !has_lost_claim && !matches!(session.query(HAS_CHANGED_ROW, &[]).await, Ok(Some(_))) {
        session.rollback().await?;
        return Ok(false);
    }

    let key = lease.plan.lock.key.prefixed(&lease.context().prefix);
    let mark = new_mark(&lease.plan);
    let text = mark.encode();
    let millis = mark.left.as_millis().to_string();
    let parameters = [key.as_bytes(), &text, millis.as_bytes()];

    let marked = session.query(&MARK_EARLY_END, &parameters).await;
    let rolled_back = session.rollback().await;
    let owner = match marked {
        Ok(Some(owner)) => owner,
        // An open transaction would still have the database's lock.
        Err(error) if has_lost_claim || Cause::of(&error) == Cause::Locked => {
            report_missing_mark(lease, &error);
            return Ok(true);
        }
        Ok(None) | Err(_) => return Ok(false),
    };
    // The usual case needs no read, which could wait for another call in a shared cache.
    if rolled_back.is_ok() && !matches!(&*owner, b"none" | b"ended") {
        return Ok(false);
    }

    let read = &Dialect::Sqlite.receipts().read;
    let record = session.query(read, &[key.as_bytes()]).await?;
    let has_ended = record.is_some_and(|record| record.ends_with(&text));
    if has_ended {
        no_return::report_doubt(lease, REASON);
    }
    Ok(has_ended)
}

fn new_mark(plan: &Plan) -> Mark {
    Mark {
        request_hash: plan.request_hash().map(Box::from),
        age: Duration::ZERO,
        left: plan.result_ttl(),
        owner: None,
    }
}
