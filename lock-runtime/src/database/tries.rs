//! Checks out a connection and runs the first statements on it, retrying transient failures until a deadline.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::failure::{Cause, Step, missing_policy_error, to_lock_error};
use super::limits::{
    Limits, RowWait, discard_on_timeout, pool_timeout_error, sleep_for, timeout_error,
    wait_with_requeue, within, within_and_was_idle,
};
use super::retry::{Attempt, Failure, Next, TableLock};
use super::statements::{LACKS_POLICY, take_table_lock};
use super::{Database, DatabaseError, Dialect, Session};
use crate::error::LockError;
use crate::key::LockKey;
use crate::util::time::Backoff;

/// Added to the client-side timeouts in `open`, so that the database times out on a locked row first. Its error then
/// distinguishes a locked row from an outage.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);

/// The initial and maximum backoff between attempts. Other callers can use the connection in the meantime.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// The maximum backoff if the rows serve as the lock, as with `redis = optional`. Waiting for them is normal then, and
/// later callers overtake one that backs off.
const MAX_ROW_LOCK_BACKOFF: Duration = Duration::from_millis(20);

/// Counts the calls in this process that are waiting for a connection: each holds a clone of the `Arc`.
static CONNECTION_WAITERS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);
/// With about this many calls waiting for a connection, a new call is probably queued in its pool.
const MANY_WAITERS: usize = 64;

/// The first statements to run on a connection. They must be safe to repeat, because [`open`] retries them after a
/// transient failure.
pub(super) trait FirstStatements: Sync {
    type Found: Send;

    /// Returns whether the statements lock rows, and may therefore have to wait for them.
    fn locks_rows(&self) -> bool {
        true
    }

    /// Runs the statements once.
    fn attempt(
        &self,
        session: &mut impl Session,
        table: &mut TableLock,
        row_wait: RowWait,
    ) -> impl Future<Output = Result<Self::Found, DatabaseError>> + Send;
}

impl TableLock {
    /// Takes the table lock in a separate step if the state is `Suspected`. Call this inside the transaction, before
    /// the statement that locks rows. It does nothing in SQLite, which has no row locks.
    pub(super) async fn check(&mut self, session: &mut impl Session) -> Result<(), DatabaseError> {
        if *self == Self::Suspected && session.dialect() == Dialect::Postgres {
            for statement in take_table_lock() {
                session.query(statement, &[]).await?;
            }
            *self = Self::Shared;
        }
        Ok(())
    }
}

/// Checks out a connection and runs `statements` on it, retrying transient failures within `limits`. Returns the
/// session and the output of `statements`. `key` is only used in errors.
pub(super) async fn open<D: Database, O: FirstStatements>(
    database: &D,
    limits: Limits<'_>,
    key: &LockKey,
    statements: &O,
) -> Result<(D::Session, O::Found), LockError> {
    let Limits {
        context, max_wait, ..
    } = limits;
    let began = context.now();
    let failed = |error| to_lock_error(key.clone(), Step::Begin, &error);
    let max_backoff = limits.busy_after.map(|_| MAX_ROW_LOCK_BACKOFF);
    let mut backoff = Backoff::new(BACKOFF_RANGE.0, max_backoff.unwrap_or(BACKOFF_RANGE.1));
    let mut table = TableLock::Unknown;
    let wait = limits.busy_after.unwrap_or(max_wait);
    let mut only_checks_rows = false;
    loop {
        let limit = max_wait.saturating_sub(context.since(began)) + RESPONSE_MARGIN;
        let connect = |time| within(context, time, database.connect());
        let counted = Arc::clone(&CONNECTION_WAITERS);
        let session =
            wait_with_requeue(limit, Arc::strong_count(&counted) > MANY_WAITERS, connect).await;
        drop(counted);
        let session = session.unwrap_or_else(|| {
            Err(pool_timeout_error(
                limit,
                "this call's own limit, which depends on `wait` and `ttl`",
            ))
        });
        let mut session = session.map_err(failed)?;

        let left = max_wait.saturating_sub(context.since(began));
        let limit = RESPONSE_MARGIN
            + match session.dialect() {
                Dialect::Postgres => left.min(limits.step_timeout()),
                // SQLite blocks for as long as its own busy timeout allows.
                Dialect::Sqlite => max_wait,
            };
        let row_wait = if only_checks_rows {
            RowWait::Minimal
        } else {
            RowWait::UpTo(wait.saturating_sub(context.since(began)))
        };
        let attempt = statements.attempt(&mut session, &mut table, row_wait);
        let (output, was_idle) = within_and_was_idle(limits, limit, attempt).await;
        let error = match output {
            Some(Ok(found)) => return Ok((session, found)),
            Some(Err(error)) => error,
            None => {
                session.discard();
                timeout_error(limit)
            }
        };
        let failure = match Cause::of(&error) {
            // 57014 is `query_canceled`.
            _ if error.code.as_deref() == Some("57014") && statements.locks_rows() => {
                Failure::Cancelled
            }
            Cause::Down if was_idle => Failure::Idle,
            Cause::NoPermission if has_row_security(limits, &mut session).await => {
                return Err(missing_policy_error(key.clone(), &error));
            }
            cause => Failure::Other(cause),
        };
        if failure.needs_rollback() {
            // Roll back explicitly, because a driver may close a connection that is dropped in a transaction.
            let rollback = limits.with_timeout(session.rollback()).await;
            drop(discard_on_timeout(rollback, &mut session));
        } else if failure == Failure::Other(Cause::ReadOnly) {
            session.discard();
        }
        drop(session);
        let waited = context.since(began);
        let attempt = Attempt {
            failure,
            table,
            row_wait,
            waited,
            max_wait,
            busy_after: limits.busy_after,
        };
        (table, only_checks_rows) = match attempt.next() {
            Next::Busy => return Err(busy(key, waited, limits.ttl)),
            Next::Fail => return Err(failed(error)),
            Next::Retry {
                table,
                only_checks_rows,
            } => (table, only_checks_rows),
        };
        let left = max_wait.saturating_sub(waited);
        sleep_for(context, backoff.next().min(left)).await;
    }
}

fn busy(key: &LockKey, elapsed: Duration, retry_after: Duration) -> LockError {
    LockError::Busy {
        key: key.clone(),
        elapsed,
        retry_after,
        never_expires: false,
        is_paused: false,
        is_in_database: true,
        votes: Vec::new(),
    }
}

async fn has_row_security(limits: Limits<'_>, session: &mut impl Session) -> bool {
    let found = limits.with_timeout(async {
        session.rollback().await?;
        session.query(&LACKS_POLICY, &[]).await
    });
    matches!(discard_on_timeout(found.await, session), Ok(Some(_)))
}
