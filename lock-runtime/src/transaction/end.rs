//! Runs a function in its open transaction, checks the claim, and commits before the lock is released.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::failure::{self, Step, explain, refused, within};
use super::receipt::{self, Receipt};
use super::table::ENDED;
use super::{DatabaseError, Session};
use crate::error::LockError;
use crate::guard::Guard;
use crate::lease::LeaseInner;
use crate::telemetry::{Loss, ResultOutcome};
use crate::token::LockOwner;

/// The last statement, the commit and a rollback each have one TTL, and at least this time.
const SHORTEST_LIMIT: Duration = Duration::from_secs(10);

/// The rows that a call has claimed.
#[derive(Debug)]
pub(super) struct Claim {
    /// In order, with their prefix.
    pub(super) keys: Vec<Arc<str>>,
    /// The key that gets the receipt.
    pub(super) own: Arc<str>,
    pub(super) owner: LockOwner,
    pub(super) _turns: Vec<OwnedSemaphorePermit>,
}

/// An open transaction. If it is dropped, its session rolls back.
#[derive(Debug)]
pub struct Transaction<S> {
    claim: Claim,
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
    pub(super) fn new(session: S, claim: Claim) -> (Self, Lent<S>) {
        let (sender, receiver) = oneshot::channel();
        (
            Self {
                claim,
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
                drop(limited(guard.held().inner(), session.rollback()).await);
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
            guard.ended(ended.is_ok());
            match &ended {
                Ok(()) => {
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
            Ok(result) => match limited(
                lease,
                self.claim.replace_owners(&mut session, lease, result),
            )
            .await
            {
                Ok(true) => limited(lease, session.commit())
                    .await
                    .map_err(|error| explain(key(), Step::Commit, &error)),
                Ok(false) => Err(lost(lease)),
                Err(error) => Err(explain(key(), Step::End, &error)),
            },
            Err(reason) => Err(refused(
                key(),
                format!("its result cannot be stored: {reason}").into(),
            )),
        };
        // After a timeout, a rollback would wait as long again. The session rolls back when it is dropped.
        if let Err(LockError::Lost { .. } | LockError::TransactionRefused { .. }) = ended {
            drop(limited(lease, session.rollback()).await);
        }
        ended
    }
}

impl Claim {
    /// Writes the receipt. Returns false if a row has another owner, or is missing.
    async fn replace_owners(
        &self,
        session: &mut impl Session,
        lease: &LeaseInner,
        result: Option<Vec<u8>>,
    ) -> Result<bool, DatabaseError> {
        let (receipt, life) = receipt::write(&lease.options, &self.owner.0, result);
        let (end, life) = (
            session.dialect().statements().end,
            life.as_millis().to_string(),
        );
        for key in &self.keys {
            let (receipt, life): (&[u8], _) = if *key == self.own {
                (&receipt, &*life)
            } else {
                (b"", "0")
            };
            let parameters = [key.as_bytes(), &self.owner.0, receipt, life.as_bytes()];
            if session.query(end, &parameters).await?.as_deref() != Some(ENDED) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

async fn limited<T>(
    lease: &LeaseInner,
    work: impl Future<Output = Result<T, DatabaseError>>,
) -> Result<T, DatabaseError> {
    within(&lease.quorum, lease.options.ttl.max(SHORTEST_LIMIT), work).await
}

fn lost(lease: &LeaseInner) -> LockError {
    lease.lose(Loss::Taken);
    LockError::Lost {
        key: lease.options.first_key(),
        elapsed: lease.age(),
        reason: "a later call has claimed it in the database, so it was rolled back, unless the function had ended its transaction itself".into(),
        votes: Vec::new(),
    }
}
