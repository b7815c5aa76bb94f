//! From a granted lock to an open transaction: claims the rows, reads the receipt, and begins.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::OwnedSemaphorePermit;

use super::end::{Claim, Lent, Transaction};
use super::failure::{self, Cause, Step, explain, within};
use super::receipt::{self, Done};
use super::table::SQLITE_ENTER;
use super::{Database, DatabaseError, Dialect, Isolation, Session};
use crate::error::LockError;
use crate::guard::Guard;
use crate::lease::{Lease, LeaseInner, current};
use crate::options::LockOptions;
use crate::telemetry::{CALL_LINES, SETTING_LINES};
use crate::token::LockOwner;
use crate::util::time::random;

/// `wait = forever` waits so long for a row.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The database gives up on a locked row first, so that its answer shows the difference to an outage.
const TIME_TO_ANSWER: Duration = Duration::from_secs(2);

/// How often a claim is sent at most, because a statement that fails at once must not spin.
const MOST_ATTEMPTS: usize = 1000;

/// One in so many claims deletes expired rows. A sweep deletes four times as many as these claims can add.
const SWEEP_EVERY: usize = 64;

/// The transaction, and the connection for its function.
pub(super) type Open<S> = (Transaction<S>, Lent<S>);

pub(super) enum Claimed<S> {
    Open(Open<S>),
    Done(Done),
}

#[doc(hidden)]
impl Guard {
    /// Acquires the lock, and begins the transaction.
    pub fn begin<'a, D: Database>(
        &'a mut self,
        database: &'a D,
        isolation: Option<Isolation>,
    ) -> BoxFuture<'a, Result<Open<D::Session>, LockError>> {
        Box::pin(async move {
            self.request.options.has_transaction = true;
            self.acquire().await?;
            let run = match self.claim(database, isolation).await? {
                Claimed::Open(open) => return Ok(open),
                Claimed::Done(Done::Run(run)) => run,
                Claimed::Done(Done::Result(_)) => {
                    unreachable!("only a call with `remember` reads a result")
                }
            };
            let (name, key) = (self.request.options.name, self.request.options.first_key());
            if let Some(left_out) = CALL_LINES.may_log(name, "receipt") {
                tracing::warn!(
                    name,
                    left_out,
                    "job skipped: Redis has no record of its run, but the database has a receipt"
                );
            }
            // The nodes get the record, so the next call needs no database.
            self.ended(true);
            self.release().await;
            Err(LockError::already_done(&key, run))
        })
    }

    /// After an error, the lock is released.
    pub(super) async fn claim<D: Database>(
        &mut self,
        database: &D,
        isolation: Option<Isolation>,
    ) -> Result<Claimed<D::Session>, LockError> {
        let (lease, mut enclosing) = (Arc::clone(self.held()), current::all());
        // The holders of other permits run at the same time, and must not displace this claim.
        enclosing.retain(|outer| outer.inner().options.permits.is_none());
        warn_of_missing_receipt(&self.request.options, &enclosing);
        let claimed = {
            let work = pin!(claim(database, isolation, &lease, &enclosing));
            match select(work, pin!(lease.lost())).await {
                Either::Left((claimed, _)) => claimed,
                Either::Right(_) => Err(lease.inner().left().map_or_else(
                    |end| lease.unused_error(end),
                    |_| LockError::shutting_down(&self.request.options.first_key()),
                )),
            }
        };
        if let Err(error) = &claimed {
            failure::log(self.request.options.name, error);
            self.release().await;
        }
        claimed
    }
}

fn warn_of_missing_receipt(options: &LockOptions, enclosing: &[Arc<Lease>]) {
    let mut all = enclosing.iter().map(|lease| &lease.inner().options);
    if let Some(outer) = all.find(|outer| outer.remember.is_some() || outer.is_job())
        && SETTING_LINES.may_log(options.name, "no receipt").is_some()
    {
        tracing::warn!(
            name = options.name,
            outer = outer.name,
            "a transaction runs inside a job or a function with remember, which gets no receipt and may repeat it; move `transaction` there"
        );
    }
}

async fn claim<D: Database>(
    database: &D,
    isolation: Option<Isolation>,
    lease: &Lease,
    enclosing: &[Arc<Lease>],
) -> Result<Claimed<D::Session>, LockError> {
    let LeaseInner {
        quorum, options, ..
    } = lease.inner();
    let all = enclosing
        .iter()
        .map(|outer| outer.inner())
        .chain([lease.inner()]);
    let mut keys: Vec<_> = all.flat_map(LeaseInner::prefixed_keys).collect();
    keys.sort_unstable();
    keys.dedup();
    let own = options.first_key().prefixed(&quorum.prefix);
    let patience = options
        .wait
        .unwrap_or(LONGEST_WAIT)
        .min(LONGEST_WAIT)
        .saturating_add(options.ttl)
        .min(LONGEST_WAIT);
    let mut turns = Vec::new();
    for outer in enclosing {
        turns.push(turn(lease.inner(), outer.inner(), patience).await?);
    }
    let began = quorum.runtime.now();
    let left = || patience.saturating_sub(quorum.runtime.now().saturating_duration_since(began));

    let work = async {
        let mut session = database.connect().await?;
        sweep(&mut session, keys.len(), options.name).await?;
        let (dialect, mut owner) = (session.dialect(), new_owner(lease)?);
        let mut receipt = Vec::new();
        for key in &keys {
            let answer = claim_row(&mut session, key, &owner, &left).await?;
            if *key == own {
                receipt = answer;
            }
        }
        if let Some(done) = receipt::read(options, &receipt).transpose() {
            return Ok(done.map(Claimed::Done));
        }
        let mut attempts = 1..MOST_ATTEMPTS;
        while let Err(error) = session.begin(dialect.begin(isolation)).await {
            if !may_repeat(&error, left()) || attempts.next().is_none() {
                return Err(error);
            }
        }
        if dialect == Dialect::Sqlite {
            let inside = new_owner(lease)?;
            for key in &keys {
                let parameters = [key.as_bytes(), &owner.0, &inside.0];
                if session.query(SQLITE_ENTER, &parameters).await?.is_none() {
                    return Ok(Err(LockError::RolledBack {
                        key: options.first_key(),
                        reason:
                            "a later call has claimed it in the database; call the function again"
                                .into(),
                    }));
                }
            }
            owner = inside;
        }
        let claim = Claim {
            keys,
            own,
            owner,
            _turns: turns,
        };
        Ok(Ok(Claimed::Open(Transaction::new(session, claim))))
    };
    let claimed = within(quorum, patience.saturating_add(TIME_TO_ANSWER), work).await;
    claimed.map_err(|error| explain(options.first_key(), Step::Begin, &error))?
}

/// Without turns, the transactions under one lock would displace each other's claims. The time begins again with each turn, so a
/// long batch passes.
async fn turn(
    lease: &LeaseInner,
    outer: &LeaseInner,
    patience: Duration,
) -> Result<OwnedSemaphorePermit, LockError> {
    let mut turn = pin!(outer.transactions().acquire_owned());
    loop {
        let before = outer.turns_taken.load(Relaxed);
        if let Ok(Ok(turn)) = within(&lease.quorum, patience, (&mut turn).map(Ok)).await {
            outer.turns_taken.fetch_add(1, Relaxed);
            return Ok(turn);
        }
        if outer.turns_taken.load(Relaxed) == before {
            let reason = format!(
                "another transaction under `{}` has not ended in {patience:.0?}; await them one after the other, or use a longer `wait`",
                outer.options.name
            );
            return Err(LockError::RolledBack {
                key: lease.options.first_key(),
                reason: reason.into(),
            });
        }
    }
}

fn new_owner(lease: &Lease) -> Result<LockOwner, DatabaseError> {
    let owner = lease.inner().quorum.new_owner();
    owner
        .map_err(|error| DatabaseError::new(None, format!("cannot create a random owner: {error}")))
}

async fn claim_row(
    session: &mut impl Session,
    key: &str,
    owner: &LockOwner,
    left: &(impl Fn() -> Duration + Sync),
) -> Result<Vec<u8>, DatabaseError> {
    let (claim, mut attempts) = (session.dialect().statements().claim, 1..MOST_ATTEMPTS);
    loop {
        // For PostgreSQL, zero means no limit.
        let millis = left().as_millis().max(1).to_string();
        match session
            .query(claim, &[key.as_bytes(), &owner.0, millis.as_bytes()])
            .await
        {
            Err(error) if may_repeat(&error, left()) && attempts.next().is_some() => {}
            answer => return answer.map(Option::unwrap_or_default),
        }
    }
}

fn may_repeat(error: &DatabaseError, left: Duration) -> bool {
    matches!(Cause::of(error), Cause::Contention | Cause::Locked) && !left.is_zero()
}

/// Sometimes deletes expired rows. A failure is only logged, unless it leaves the connection in a transaction.
async fn sweep(
    session: &mut impl Session,
    claims: usize,
    name: &'static str,
) -> Result<(), DatabaseError> {
    let chance = random().map_or(0, |random| random as usize % SWEEP_EVERY);
    let statements = session.dialect().statements();
    for _ in 0..(claims + chance) / SWEEP_EVERY {
        if session.begin(statements.begin_sweep).await.is_err() {
            break;
        }
        match session.query(statements.sweep, &[]).await {
            Ok(deleted) => {
                session.commit().await?;
                if deleted.is_none() {
                    break;
                }
            }
            Err(error) => {
                if let Some(left_out) = CALL_LINES.may_log(name, "not swept") {
                    tracing::warn!(name, %error, left_out, "expired rows of lock_claims_v1 not deleted");
                }
                return session.rollback().await;
            }
        }
    }
    Ok(())
}
