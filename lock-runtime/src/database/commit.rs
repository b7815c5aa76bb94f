//! Runs a function in its open transaction, checks the claim, and commits before the lock is released.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Session;
use super::failure::{self, FIX_SETTINGS, Step, explain, refused};
use super::limits::{answered, limited};
use super::receipt::{self, Receipt};
use super::rows::{NotOurs, Rows};
use crate::call::Guard;
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::telemetry::{Loss, ResultOutcome};

/// An open transaction. If it is dropped, its session rolls back.
#[derive(Debug)]
pub struct Transaction<S> {
    rows: Rows,
    session: oneshot::Receiver<S>,
}

/// The session, while the function has it. Dropping this returns it to the transaction.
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

impl<S: Session> Transaction<S> {
    pub(super) fn new(session: S, rows: Rows) -> (Self, Lent<S>) {
        let (sender, receiver) = oneshot::channel();
        (
            Self {
                rows,
                session: receiver,
            },
            Lent(Some((session, sender))),
        )
    }

    /// Does the same as [`run`](Self::run) in a task.
    pub fn spawn<W: Send + 'static, E: Send + 'static>(
        self,
        guard: Guard,
        body: impl Future<Output = Result<W, E>> + Send + 'static,
        receipt: impl Receipt<W> + Send + 'static,
        error_text: fn(&E) -> String,
    ) -> BoxFuture<'static, Result<Result<W, E>, LockError>> {
        Box::pin(guard.in_task(
            |guard| self.run(guard, body, receipt),
            Result::is_ok,
            move |result| result.as_ref().err().map(error_text),
        ))
    }

    /// Runs the body, which owns the [`Lent`] session. `Ok` commits, and everything else rolls back.
    pub async fn run<W, E>(
        self,
        mut guard: Guard,
        body: impl Future<Output = Result<W, E>>,
        receipt: impl Receipt<W>,
    ) -> Result<Result<W, E>, LockError> {
        let outcome = {
            let body = pin!(body);
            guard.run(body).await
        };
        let outcome = match outcome {
            Ok(Ok(value)) => guard.begin_commit().map(|()| Ok(value)),
            other => other,
        };
        let ending = match &outcome {
            Ok(Ok(value)) => {
                let result = receipt.of(value, &guard);
                self.commit(guard, result)
            }
            Ok(Err(_)) => self.roll_back(guard),
            // A statement of the body may still run, so nothing waits for the rollback.
            Err(_) => {
                drop(self);
                Box::pin(async {
                    guard.finish().await;
                    Ok(())
                })
            }
        };
        ending.await?;
        outcome
    }

    fn roll_back(mut self, guard: Guard) -> BoxFuture<'static, Result<(), LockError>> {
        Box::pin(async move {
            if let Ok(mut session) = self.session.try_recv() {
                roll_back(guard.held().inner(), &mut session).await;
            }
            guard.ended(false);
            guard.finish().await;
            Ok(())
        })
    }

    /// The commit runs in a task. So neither a hang-up nor the loss of an enclosing lock interrupts it.
    fn commit(
        mut self,
        guard: Guard,
        result: Result<Option<Vec<u8>>, String>,
    ) -> BoxFuture<'static, Result<(), LockError>> {
        let is_in_place = guard.request.options.finishes || Handle::try_current().is_err();
        let work = move |mut guard: Guard| async move {
            let lease = Arc::clone(guard.held());
            let ended = self.end(lease.inner(), result).await;
            drop(self);
            match &ended {
                Ok(()) => {
                    guard.ended(true);
                    lease.inner().metrics.result(ResultOutcome::Fresh);
                    let marks = lease
                        .inner()
                        .marks()
                        .filter(|_| lease.inner().has_asked_for_mark());
                    let unmarked = async {
                        if let Some(marks) = marks {
                            marks.delete().await;
                        }
                    };
                    join(unmarked, guard.release()).await;
                }
                Err(error) => {
                    failure::log(lease.inner().options.name, error);
                    guard.release().await;
                }
            }
            ended
        };
        if is_in_place {
            Box::pin(work(guard))
        } else {
            Box::pin(guard.in_task(work, |()| true, |()| None))
        }
    }

    async fn end(
        &mut self,
        lease: &LeaseInner,
        result: Result<Option<Vec<u8>>, String>,
    ) -> Result<(), LockError> {
        let key = || lease.options.first_key();
        let Ok(mut session) = self.session.try_recv() else {
            return Err(refused(
                key(),
                "the function has kept its connection".into(),
            ));
        };
        let ended = match result {
            Ok(result) => self.write_and_commit(&mut session, lease, result).await,
            Err(reason) => Err(refused(
                key(),
                format!("its result cannot be stored: {reason}").into(),
            )),
        };
        // After a timeout, a rollback would wait as long again. The session rolls back when it is dropped.
        if let Err(LockError::Lost { .. } | LockError::TransactionRefused { .. }) = ended {
            roll_back(lease, &mut session).await;
        }
        ended
    }

    async fn write_and_commit(
        &mut self,
        session: &mut S,
        lease: &LeaseInner,
        result: Option<Vec<u8>>,
    ) -> Result<(), LockError> {
        let failed = |step, error| explain(lease.options.first_key(), step, &error);
        let (receipt, life) = receipt::write(&lease.options, self.rows.owner(), result);
        let ended = limited(lease, self.rows.end(session, &receipt, life.as_millis())).await;
        let ended = answered(ended, session).map_err(|error| failed(Step::End, error))?;
        ended.map_err(|cause| not_ours(lease, cause))?;
        let committed = limited(lease, session.commit()).await;
        answered(committed, session).map_err(|error| failed(Step::Commit, error))
    }
}

async fn roll_back(lease: &LeaseInner, session: &mut impl Session) {
    let rolled_back = limited(lease, session.rollback()).await;
    drop(answered(rolled_back, session));
}

fn not_ours(lease: &LeaseInner, cause: NotOurs) -> LockError {
    let key = lease.options.first_key();
    let reason = match cause {
        NotOurs::OtherTable => {
            let cause = "`lock_claims_v1` is now another table than at the claim";
            return refused(key, format!("{cause}; {FIX_SETTINGS}").into());
        }
        NotOurs::Ended => {
            "its transaction has ended early, or its settings were reset, so a part of its work may be committed; \
             return each error of the database, and send no `COMMIT`, `ROLLBACK` or `RESET ALL`"
        }
        NotOurs::Claimed => {
            lease.lose(Loss::Taken);
            "a later call has claimed it in the database, or its row was deleted, so it was rolled back"
        }
    };
    LockError::Lost {
        key,
        elapsed: lease.age(),
        reason: reason.into(),
        votes: Vec::new(),
    }
}
