//! Claims a call's rows once it has its lock. The result is either an open transaction or proof that the work is
//! already done.

use super::claimed_rows::{Rows, sweep};
use super::client_check::ClientCheck;
use super::early_ticks::check_ticks;
use super::ending::{decline, standby};
use super::failure::{Step, to_lock_error};
use super::limits::{Limits, RowWait};
use super::receipt::{self, Done, Stored, split_number};
use super::retry::TableLock;
use super::tries::{FirstStatements, open};
use super::{Database, DatabaseError, Dialect, Isolation, Session};
use crate::error::LockError;
use crate::lease::{LeaseInner, nesting};

pub(crate) enum Claimed<S> {
    /// The body's transaction is open on this session.
    Open(S, Rows),
    Done(Done),
}

/// Claims the rows of the lease and its enclosing locks, retrying for up to `wait` plus one TTL (at most 24 h).
pub(crate) async fn claim<D: Database>(
    database: &D,
    isolation: Option<Isolation>,
    lease: &LeaseInner,
) -> Result<Claimed<D::Session>, LockError> {
    let mut limits = Limits::of(lease.context(), &lease.plan);
    // Do not report `Busy` under an enclosing lock. The locked row may belong to that lock, and then its holder is not
    // doing this call's work.
    limits
        .busy_after
        .take_if(|_| nesting::exclusive_chain(lease).nth(1).is_some());
    let key = lease.key().clone();
    let claim = Claim {
        lease,
        isolation,
        client_check: ClientCheck::default(),
    };
    let mut opened = open(database, limits, &key, &claim).await;
    if opened.is_err() && claim.client_check.may_be_rejected() {
        // The limits start again, so that a rejection just before the deadline does not fail the call.
        opened = open(database, limits, &key, &claim).await;
    }
    let (session, (rows, done)) = opened?;
    let Some(done) = done else {
        return Ok(Claimed::Open(session, rows));
    };
    // The commit that wrote the idempotency record may not have reached the disk or a synchronous standby yet. This
    // commit waits for both.
    let committed = standby::commit_in_task(session, limits).await;
    committed.map_err(|error| to_lock_error(key, Step::Commit, &error))?;
    done.map(Claimed::Done)
}

/// Converts `feature_not_supported` to `read_only_sql_transaction`, because that is how a standby rejects
/// `SERIALIZABLE` before it sees a write. Use this only for `BEGIN`, since the code has other causes elsewhere.
fn as_read_only(error: DatabaseError) -> DatabaseError {
    match error.code.as_deref() {
        Some("0A000") => DatabaseError::new(Some("25006"), error.message),
        _ => error,
    }
}

struct Claim<'a> {
    lease: &'a LeaseInner,
    isolation: Option<Isolation>,
    client_check: ClientCheck,
}

impl FirstStatements for Claim<'_> {
    type Found = (Rows, Option<Result<Done, LockError>>);

    /// Claims the rows in a transaction, so that a cancelled claim rolls back.
    ///
    /// If an idempotency record or an invalid tick keeps the body from running, that transaction is left open.
    /// Otherwise, the body's transaction is open on return. If the call keeps its rows locked, as it always does in SQLite,
    /// the two are the same transaction.
    async fn attempt(
        &self,
        session: &mut impl Session,
        table: &mut TableLock,
        row_wait: RowWait,
    ) -> Result<Self::Found, DatabaseError> {
        let plan = &self.lease.plan;
        let dialect = session.dialect();
        let keeps_rows_locked = plan.locks_rows() && dialect == Dialect::Postgres;
        let mut rows = Rows::of(self.lease)?;
        sweep(session, plan.lock.name, rows.count()).await?;
        let begun = if keeps_rows_locked {
            let script = Dialect::begin_claim_and_body(self.isolation, row_wait);
            self.client_check
                .run(script, |sql| session.begin(sql))
                .await
        } else {
            session.begin(dialect.begin_claim(plan.lock.ttl)).await
        };
        begun.map_err(as_read_only)?;
        standby::check(session).await?;
        table.check(session).await?;

        let held_for = keeps_rows_locked.then_some(plan.lock.ttl);
        let response = rows.claim(session, held_for).await?;
        let (now, response) = split_number(&response).unwrap_or_default();
        let stored = Stored::parse(response).filter(|_| receipt::is_written(plan));
        let done = stored.map_or(Ok(None), |stored| stored.check_done(plan));
        let done = check_ticks(self.lease, now, done).transpose();
        if let (None, Some(begin), false) =
            (&done, dialect.begin_body(self.isolation), keeps_rows_locked)
        {
            self.client_check
                .run(begin, |sql| session.commit_and_begin(sql))
                .await?;
        }
        if done.is_none() && plan.decline_prefix().is_some() {
            decline::prepare(session).await?;
        }
        Ok((rows, done))
    }
}
