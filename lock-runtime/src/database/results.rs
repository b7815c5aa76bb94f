//! The rule of `database` without `transaction`. Each step is one short transaction that locks the row of the key.
//!
//! | step | the row has no receipt | it has a mark | it has a result |
//! |---|---|---|---|
//! | look | the body runs | the body runs, unless the request differs | the call returns it |
//! | point of no return | writes a mark, and passes | pins the mark, and does not pass | does not pass |
//! | take back | | deletes its own mark, unless that is pinned | |
//! | success | writes the result | writes the result | the first result stays |
//!
//! A body may continue after it has found a mark, if its provider detects repeats. That is why it pins the mark.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Database;
use super::limits::{Limits, pause};
use super::locked_row::{self, Row};
use super::receipt::{self, Done, Mark, Receipt};
use crate::error::LockError;
use crate::lease::{LeaseInner, MarkTable};
use crate::node::Content;
use crate::options::LockOptions;
use crate::quorum::{Marks, Quorum};
use crate::token::LockOwner;
use crate::util::time::Backoff;

const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// For this time, a process tries to take its mark back.
const TAKES_BACK_FOR: Duration = Duration::from_secs(3600);

/// The row of one call.
pub(crate) struct ResultRow<D> {
    database: D,
    quorum: Arc<Quorum>,
    options: LockOptions,
    /// The owner of its mark. It is set before that mark is sent.
    owner: OnceLock<LockOwner>,
    /// A mark that a function without `database` has left in Redis.
    in_redis: OnceLock<Marks>,
}

/// What the row has, for a function with `remember`.
enum Has {
    Nothing,
    Mark(Mark),
    Result(Content),
}

impl<D: Database + Send + 'static> ResultRow<D> {
    pub(crate) fn new(database: D, lease: &LeaseInner) -> Self {
        Self {
            database,
            quorum: Arc::clone(&lease.quorum),
            options: lease.options.clone(),
            owner: OnceLock::new(),
            in_redis: OnceLock::new(),
        }
    }

    fn limits(&self) -> Limits<'_> {
        Limits::of(&self.quorum, &self.options)
    }

    async fn lock<'a>(
        &self,
        limits: Limits<'a>,
        sweeps: Option<&'static str>,
    ) -> Result<(Row<'a, D::Session>, Has), LockError> {
        let row =
            locked_row::lock(&self.database, limits, self.options.first_key(), sweeps).await?;
        let has = match row.found.as_ref().map(receipt::Stored::read) {
            None => Has::Nothing,
            Some(Some(Receipt::Mark(mark))) => Has::Mark(mark),
            Some(Some(Receipt::Done(Done::Result(result)))) => Has::Result(result),
            Some(_) => return Err(receipt::unreadable(&self.options)),
        };
        Ok((row, has))
    }

    /// The stored result, if there is one.
    pub(crate) async fn look(&self) -> Result<Option<Content>, LockError> {
        let (row, has) = self.lock(self.limits(), Some(self.options.name)).await?;
        let refusal = match has {
            Has::Result(result) => return row.confirm().await.map(|()| Some(result)),
            Has::Mark(mark) => Some(mark.refusal(&self.options)),
            Has::Nothing => None,
        };
        row.leave().await;
        match refusal {
            Some(conflict @ LockError::Conflict { .. }) => Err(conflict),
            _ => Ok(None),
        }
    }

    /// Stores the result. Returns the result of another function if that was first.
    pub(crate) async fn store(
        &self,
        json: &Result<Vec<u8>, String>,
    ) -> Result<Option<Content>, LockError> {
        let text = &receipt::result(&self.options, json);
        let once = |limits| async move {
            match self.lock(limits, None).await? {
                (row, Has::Result(first)) => {
                    let is_own = row.found.as_ref().is_some_and(|found| found.text == *text);
                    row.confirm().await.map(|()| (!is_own).then_some(first))
                }
                (row, _) => {
                    let life = self.options.result_life();
                    row.replace(text, life).await.map(|()| None)
                }
            }
        };
        let first = self.repeat(self.limits().step(), once).await?;
        if let Some(marks) = self.in_redis.get() {
            marks.clone().delete().await;
        }
        Ok(first)
    }

    /// Repeats a step that must not get lost, for this time or until the end of a shutdown.
    async fn repeat<'a, T, F: Future<Output = Result<T, LockError>>>(
        &'a self,
        time: Duration,
        step: impl Fn(Limits<'a>) -> F,
    ) -> Result<T, LockError> {
        let (mut limits, began) = (self.limits(), self.quorum.runtime.now());
        limits.patience = limits.step();
        let mut backoff = Backoff::new(PAUSE.0, PAUSE.1);
        loop {
            match step(limits).await {
                Err(
                    LockError::DatabaseDown { .. }
                    | LockError::RolledBack { .. }
                    | LockError::CommitUnknown { .. },
                ) if self.quorum.runtime.since(began) < time
                    && !self.quorum.lifecycle.is_stopped() => {}
                ended => return ended,
            }
            pause(&self.quorum, backoff.next()).await;
        }
    }

    async fn pass(&self, lease: &LeaseInner) -> Result<(), LockError> {
        let (key, life) = (self.options.first_key(), self.options.result_life());
        let no_owner = || LockError::no_quorum(&key, "cannot create a random owner", Vec::new());
        let marks = lease.earlier_marks().ok_or_else(no_owner)?;
        let in_redis = marks.look().await?;
        if in_redis.is_some() {
            self.in_redis.get_or_init(|| marks);
        }
        let (row, has) = self.lock(self.limits(), None).await?;
        let mut mark = Mark {
            request_hash: None,
            age: in_redis.unwrap_or_default(),
            left: life,
            owner: None,
        };
        match has {
            Has::Result(_) => {
                row.leave().await;
                return Err(LockError::busy(&key, Duration::ZERO, Vec::new()));
            }
            Has::Mark(found) => {
                mark = Mark {
                    owner: None,
                    ..found
                }
            }
            // The table keeps that doubt, even if Redis loses it.
            Has::Nothing if in_redis.is_some() => {}
            Has::Nothing => {
                let owner = self.quorum.new_owner().map_err(|_| no_owner())?;
                mark.owner = Some(self.owner.get_or_init(|| owner).clone());
                mark.request_hash = self.options.request_hash().map(Box::from);
                return row.replace(&mark.text(), life).await;
            }
        }
        let refusal = mark.refusal(&self.options);
        match refusal {
            LockError::InDoubt { .. } => row.replace(&mark.text(), mark.left).await?,
            _ => row.leave().await,
        }
        Err(refusal)
    }

    async fn delete_own_mark(&self, limits: Limits<'_>) -> Result<(), LockError> {
        match self.lock(limits, None).await? {
            (row, Has::Mark(mark)) if mark.owner.as_ref() == self.owner.get() => row.clear().await,
            // An earlier try may have deleted the mark, and a failover could still lose that commit.
            (row, _) => row.confirm().await,
        }
    }

    /// Runs in a task, so it continues if the body ends. The answer comes after one limit, and a shutdown waits for it.
    fn start_take_back(self: Arc<Self>) -> Option<oneshot::Receiver<Result<(), LockError>>> {
        self.owner.get()?;
        let (runtime, (sender, answer)) = (Handle::try_current().ok()?, oneshot::channel());
        let counted = Counted::new(&self.quorum);
        runtime.spawn(async move {
            let delete = |limits| self.delete_own_mark(limits);
            let first = self.repeat(self.limits().step(), delete).await;
            let has_failed = first.is_err();
            drop((sender.send(first), counted));
            if has_failed {
                drop(self.repeat(TAKES_BACK_FOR, delete).await);
            }
        });
        Some(answer)
    }
}

impl<D: Database + Send + 'static> MarkTable for ResultRow<D> {
    fn mark(self: Arc<Self>, lease: &LeaseInner) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(async move {
            let mut pending = Pending(Some(Arc::clone(&self)));
            let passed = self.pass(lease).await;
            pending.0 = None;
            let Err(error) = passed else {
                return Ok(());
            };
            // The call still has its lock, so no retry finds the mark meanwhile.
            drop(self.take_back().await);
            Err(match error {
                LockError::CommitUnknown { key, .. } => {
                    let reason = "did not pass its point of no return, because the commit of the mark got no answer; try again";
                    let reason = reason.into();
                    LockError::DatabaseDown { key, reason }
                }
                other => other,
            })
        })
    }

    fn take_back(self: Arc<Self>) -> BoxFuture<'static, Result<(), LockError>> {
        let (key, has_mark) = (self.options.first_key(), self.owner.get().is_some());
        let answer = self.start_take_back();
        Box::pin(async move {
            match answer {
                Some(answer) => answer.await.ok(),
                None => (!has_mark).then_some(Ok(())),
            }
            .unwrap_or_else(|| Err(LockError::shutting_down(&key)))
        })
    }
}

/// Takes the mark back if the point of no return is cancelled.
struct Pending<D: Database + Send + 'static>(Option<Arc<ResultRow<D>>>);

impl<D: Database + Send + 'static> Drop for Pending<D> {
    fn drop(&mut self) {
        drop(self.0.take().map(ResultRow::start_take_back));
    }
}

/// A shutdown waits for it as for a held lock.
struct Counted(Arc<Quorum>);

impl Counted {
    fn new(quorum: &Arc<Quorum>) -> Self {
        quorum.lifecycle.grants.enter();
        Self(Arc::clone(quorum))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.lifecycle.grants.leave();
    }
}
