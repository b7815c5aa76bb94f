//! The [`Outcome`] for `transaction`. The table shows whether the work is already done, and a success commits together
//! with its idempotency record, if it has one.

use std::pin::pin;

use futures_util::future::{Either, select};
use tokio::sync::oneshot;

use super::{Json, NotRun, Outcome, Store, Success};
use crate::database::claim::{Claimed, claim};
use crate::database::claimed_rows::Rows;
use crate::database::ending::commit::{commit, roll_back};
use crate::database::failure::refused;
use crate::database::health::probe;
use crate::database::limits::Limits;
use crate::database::receipt::{self, Done};
use crate::database::{Database, Dialect, Isolation, Session};
use crate::error::LockError;
use crate::key::LockKey;
use crate::lease::LeaseInner;
use crate::manager::LockRequest;
use crate::options::Storage;
use crate::telemetry::{CALL_LINES, ResultOutcome, SETTING_LINES, log};

/// The `Outcome` for a call with `transaction`. It holds the call's `database` and `isolation` arguments.
#[derive(Debug)]
pub struct TransactionIn<'a, D>(&'a D, Option<Isolation>);

/// Creates the `Outcome` for a call that runs in a transaction on `database`.
pub fn transaction_in<D: Database>(
    database: &D,
    isolation: Option<Isolation>,
) -> TransactionIn<'_, D> {
    TransactionIn(database, isolation)
}

impl<D: Database> Outcome for TransactionIn<'_, D> {
    const STORAGE: Storage = Storage::Transaction;

    type Open = (Transaction<D::Session>, Lent<D::Session>);

    fn pool_address(&self) -> Option<usize> {
        self.0.__pool_address()
    }

    fn probe(
        &self,
        limits: Limits<'_>,
        key: &LockKey,
    ) -> impl Future<Output = Result<(), LockError>> + Send {
        Box::pin(probe(self.0, limits, key))
    }

    fn find(
        self,
        request: &LockRequest,
        lease: &LeaseInner,
    ) -> impl Future<Output = Result<Self::Open, NotRun>> + Send {
        let name = lease.name();
        let key = lease.key().clone();
        log_missing_record(lease);
        // Box this future, so that it does not enlarge calls that are still waiting for their lock.
        Box::pin(async move {
            let claiming = async {
                let manager = request.find_manager()?;
                manager.key_check.before_call(self.0, lease).await?;
                claim(self.0, self.1, lease).await
            };
            let claimed = while_held(lease, claiming).await;
            // These two errors need an operator to fix something. `repeat` treats any other error as transient.
            let is_transient = claimed.as_ref().is_err_and(|error| {
                !matches!(
                    error,
                    LockError::TransactionRefused { .. } | LockError::Unreadable { .. }
                )
            });
            if is_transient {
                lease.transactions.wait_for_database();
            }
            match claimed.map_err(NotRun::Error)? {
                Claimed::Open(open, rows) => {
                    lease.held.start_max_hold(&lease.plan.lock);
                    let is_in_sqlite = open.dialect() == Dialect::Sqlite;
                    if is_in_sqlite || lease.plan.locks_rows() || self.1.is_some() {
                        lease.no_return.exclude_marks(is_in_sqlite);
                    }
                    let (sender, session) = oneshot::channel();
                    let transaction = Transaction {
                        rows: Box::new(rows),
                        session,
                    };
                    Ok((transaction, Lent(Some((open, sender)))))
                }
                Claimed::Done(Done::Result(content)) => Err(NotRun::Stored(content.into())),
                Claimed::Done(Done::Run(run)) => {
                    // Without Redis, this is how every replica finds the run of another.
                    if !lease.context().risks.has_no_redis
                        && let Some(left_out) = CALL_LINES.may_log(name, "receipt")
                    {
                        log!(
                            warn,
                            name,
                            left_out,
                            "job skipped: Redis has no record of its run, but the database has an idempotency record"
                        );
                    }
                    Err(NotRun::Error(LockError::already_done(&key, run)))
                }
            }
        })
    }
}

/// Runs a step that precedes the body. If the lease ends first, cancels the step and returns an error.
pub(super) async fn while_held<T>(
    lease: &LeaseInner,
    step: impl Future<Output = Result<T, LockError>>,
) -> Result<T, LockError> {
    match select(pin!(step), pin!(lease.ended())).await {
        Either::Left((found, _)) => found,
        Either::Right((end, _)) => Err(lease.not_started_error(end)),
    }
}

/// An open transaction. If it is dropped, its session rolls back.
#[derive(Debug)]
pub struct Transaction<S> {
    rows: Box<Rows>,
    session: oneshot::Receiver<S>,
}

/// A session that is lent to the body. Dropping this value sends the session back to its [`Transaction`].
#[derive(Debug)]
pub struct Lent<S>(Option<(S, oneshot::Sender<S>)>);

impl<S: Session> Lent<S> {
    pub fn connection(&mut self) -> &mut S::Connection {
        match &mut self.0 {
            Some((session, _)) => session.connection(),
            None => unreachable!("only `drop` takes the session"),
        }
    }
}

impl<S> Drop for Lent<S> {
    fn drop(&mut self) {
        if let Some((session, transaction)) = self.0.take() {
            drop(transaction.send(session));
        }
    }
}

impl<S: Session> Store for Transaction<S> {
    const COMMITS: bool = true;
    const ROLLS_BACK: bool = true;

    /// Commits the transaction. A result is stored only in the table, not on the nodes.
    async fn store(mut self, lease: &LeaseInner, json: Option<Json>) -> Result<Success, LockError> {
        let Ok(mut session) = self.session.try_recv() else {
            let key = lease.key().clone();
            return Err(refused(key, "the function has kept its connection"));
        };
        commit(&mut session, &self.rows, lease, json).await?;
        lease.held.metrics.result(ResultOutcome::Fresh);
        Ok(Success::Committed)
    }

    async fn undo(mut self, lease: &LeaseInner) {
        if let Ok(mut session) = self.session.try_recv() {
            roll_back(lease, &mut session, false).await;
        }
    }
}

/// Reports a transaction without an idempotency record inside a function that can run again.
fn log_missing_record(lease: &LeaseInner) {
    if receipt::is_written(&lease.plan) {
        return;
    }
    let name = lease.name();
    // An enclosing function with `database` but no `transaction` normally records its work in an inner transaction.
    let enclosing = || {
        let all = lease.chain().skip(1).map(|lease| &lease.plan);
        all.filter(|outer| outer.storage != Storage::Table)
    };
    if let Some(outer) = enclosing().find(|outer| outer.stored().is_some()) {
        if SETTING_LINES.may_log(name, "inside remember").is_some() {
            log!(
                warn,
                name,
                outer = outer.lock.name,
                "a transaction runs inside a function with remember, which gets no idempotency record and may repeat it; move `transaction` there"
            );
        }
    } else if let Some(outer) = enclosing().find(|outer| outer.is_job())
        && SETTING_LINES.may_log(name, "inside job").is_some()
    {
        log!(
            info,
            name,
            outer = outer.lock.name,
            "a transaction runs inside a job, so a retry of the job repeats it; make its work idempotent, or give it a `tick` that identifies the job's run"
        );
    }
}
