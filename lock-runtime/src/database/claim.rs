//! From a granted lock to an open transaction, or to the proof that the work is done.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::failure::{Cause, Step, explain, lacks_policy};
use super::limits::{answered, in_two_waits, limited, no_answer, pause, step_limit, within};
use super::receipt::{self, Done};
use super::rows::Rows;
use super::statements::LACKS_POLICY;
use super::{Database, DatabaseError, Dialect, Isolation, Session};
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::telemetry::CALL_LINES;
use crate::util::time::Backoff;

/// The database gives up on a locked row first, so that its answer shows the difference to an outage.
const TIME_TO_ANSWER: Duration = Duration::from_secs(2);

/// The pauses between two tries, in which other callers can use the connection.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// Each wait for a connection in this process has a clone. With many of them, a call is probably queued in its pool.
static WAITS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);
const MANY_WAITS: usize = 64;

pub(crate) enum Claimed<S> {
    /// The session is in the transaction of the body.
    Open(S, Rows),
    Done(Done),
}

/// Claims the rows of the lease and of its enclosing locks. It tries for the time of `wait` and one TTL.
pub(crate) async fn claim<D: Database>(
    database: &D,
    isolation: Option<Isolation>,
    lease: &LeaseInner,
) -> Result<Claimed<D::Session>, LockError> {
    let (quorum, options) = (&lease.quorum, &lease.options);
    let (began, patience) = (quorum.runtime.now(), options.patience());
    let failed = |error| explain(options.first_key(), Step::Begin, &error);
    let mut backoff = Backoff::new(PAUSE.0, PAUSE.1);
    loop {
        let mut rows = Rows::of(lease).map_err(failed)?;
        let limit = patience.saturating_sub(quorum.runtime.since(began)) + TIME_TO_ANSWER;
        let connect = |time| within(quorum, time, database.connect());
        let counted = Arc::clone(&WAITS);
        let session = in_two_waits(limit, Arc::strong_count(&counted) > MANY_WAITS, connect).await;
        drop(counted);
        let session = session.unwrap_or_else(|| Err(no_answer(limit)));
        let mut session = session.map_err(failed)?;

        let connected = quorum.runtime.now();
        let limit = TIME_TO_ANSWER
            + match session.dialect() {
                Dialect::Postgres => patience.min(step_limit(options)),
                // It waits for its own busy timeout.
                Dialect::Sqlite => patience,
            };
        let once = try_once(&mut session, &mut rows, isolation, lease);
        let error = match within(quorum, limit, once).await {
            Some(Ok(None)) => return Ok(Claimed::Open(session, rows)),
            Some(Ok(Some(done))) => {
                // The commit of the receipt may be missing on the disk or on a synchronous standby. This commit waits for both.
                let committed = limited(lease, session.commit()).await;
                let committed = answered(committed, &mut session);
                committed.map_err(|error| explain(options.first_key(), Step::Commit, &error))?;
                return done.map(Claimed::Done);
            }
            Some(Err(error)) => error,
            None => {
                session.discard();
                no_answer(limit)
            }
        };
        let may_repeat = match Cause::of(&error) {
            Cause::Contention | Cause::Locked | Cause::Aborted => true,
            // The database ends a claim whose future is not polled for so long.
            Cause::Down => quorum.runtime.since(connected) >= options.ttl,
            Cause::ReadOnly => {
                session.discard();
                false
            }
            Cause::NoPermission if has_row_security(lease, &mut session).await => {
                return Err(lacks_policy(options.first_key(), &error));
            }
            _ => false,
        };
        drop(session);
        let left = patience.saturating_sub(quorum.runtime.since(began));
        if !may_repeat || left.is_zero() {
            return Err(failed(error));
        }
        pause(quorum, backoff.next().min(left)).await;
    }
}

/// The claim is a transaction, so it rolls back if it is dropped. With a receipt that counts, that transaction is still open.
/// Otherwise, the transaction of the body is open.
async fn try_once(
    session: &mut impl Session,
    rows: &mut Rows,
    isolation: Option<Isolation>,
    lease: &LeaseInner,
) -> Result<Option<Result<Done, LockError>>, DatabaseError> {
    let (options, dialect) = (&lease.options, session.dialect());
    if let Err(error) = rows.sweep(session).await?
        && let Some(left_out) = CALL_LINES.may_log(options.name, "not swept")
    {
        tracing::warn!(name = options.name, %error, left_out, "expired rows of lock_claims_v1 not deleted");
    }
    session.begin(dialect.begin_claim(options.ttl)).await?;
    let done = receipt::read(options, &rows.claim(session).await?).transpose();
    if let (None, Some(begin)) = (&done, dialect.begin(isolation)) {
        session.commit_and_begin(begin).await?;
    }
    Ok(done)
}

async fn has_row_security(lease: &LeaseInner, session: &mut impl Session) -> bool {
    let found = limited(lease, async {
        session.rollback().await?;
        session.query(LACKS_POLICY, &[]).await
    });
    matches!(answered(found.await, session), Ok(Some(_)))
}
