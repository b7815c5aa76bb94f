//! Stores results and in-doubt markers for `database` without `transaction`. Each step is one short transaction that
//! locks the key's row, and its effect depends on what the row contains:
//!
//! | Step | No record | An in-doubt marker | A result |
//! |---|---|---|---|
//! | Lookup | The body runs | The body runs, unless the request differs or it has no lease | The call returns the result |
//! | Point of no return | Writes a marker and passes, unless Redis has one | Fails, and pins the marker unless the request differs | Fails |
//! | Withdrawal | | Deletes the call's own marker, unless it is pinned | |
//! | Success | Writes the result | Writes the result if this call wrote or pinned a marker, and otherwise fails | Keeps the first result |
//! | Background write | | Writes the result, if this call wrote or pinned the marker | |
//!
//! A *pinned* marker cannot be withdrawn. A point of no return pins the marker that it finds, because the body may go
//! on to perform the side effect anyway, if the external service deduplicates requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::limits::{Limits, sleep_for};
use super::locked_row::{self, Row};
use super::receipt::{self, Done, Mark, Receipt};
use super::{Database, Dialect};
use crate::context::Context;
use crate::error::{LockError, Redacted};
use crate::lease::LeaseInner;
use crate::lease::no_return::{self, MarkTable};
use crate::node::Content;
use crate::options::Plan;
use crate::quorum::Marks;
use crate::telemetry::{CALL_LINES, log_or_print};
use crate::token::LockOwner;
use crate::util::time::Backoff;

const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// How long a background task retries storing a result or withdrawing an in-doubt marker.
const BACKGROUND_RETRY_TIMEOUT: Duration = Duration::from_hours(1);

/// The minimum size counted for a background write, so that at most 4,096 fit into [their limit](Context::late_write_bytes).
const MIN_BYTES_PER_WRITE: usize = 4 << 10;

/// One call's handle to the row that stores its result or in-doubt marker.
pub(crate) struct ResultRow<D> {
    database: D,
    context: Arc<Context>,
    plan: Plan,
    /// The owner token of this call's in-doubt marker, set before the marker is written.
    owner: OnceLock<LockOwner>,
    /// The expiry of the in-doubt marker that this call wrote or pinned, which identifies that marker.
    mark_expiry: OnceLock<u128>,
    is_in_sqlite: AtomicBool,
    /// An in-doubt marker that a function without `database` left in Redis for the same key.
    in_redis: OnceLock<Marks>,
}

/// The contents of the row of a function with `remember`.
enum RowState {
    Nothing,
    Mark(Mark),
    Result(Content),
}

impl<D: Database + Send + 'static> ResultRow<D> {
    pub(crate) fn new(database: D, lease: &LeaseInner) -> Self {
        Self {
            database,
            context: Arc::clone(lease.context()),
            plan: lease.plan.clone(),
            owner: OnceLock::new(),
            mark_expiry: OnceLock::new(),
            is_in_sqlite: AtomicBool::new(false),
            in_redis: OnceLock::new(),
        }
    }

    /// Reserves room for a write that is retried in the background. Returns `None` if there is not enough.
    fn reserve_late_write(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = bytes.max(MIN_BYTES_PER_WRITE).try_into().ok()?;
        let room = Arc::clone(&self.context.late_write_bytes);
        room.try_acquire_many_owned(bytes).ok()
    }

    fn limits(&self) -> Limits<'_> {
        Limits::of(&self.context, &self.plan)
    }

    async fn lock<'a>(
        &self,
        limits: Limits<'a>,
        sweep_name: Option<&'static str>,
    ) -> Result<(Row<'a, D::Session>, RowState), LockError> {
        let key = self.plan.lock.key.clone();
        let row = locked_row::lock(&self.database, limits, key, sweep_name).await?;
        let state = match row.found.as_ref().map(receipt::Stored::read) {
            None => RowState::Nothing,
            Some(Some(Receipt::Mark(mark))) => RowState::Mark(mark),
            Some(Some(Receipt::Done(Done::Result(result)))) => RowState::Result(result),
            Some(_) => return Err(receipt::unreadable(&self.plan)),
        };
        Ok((row, state))
    }

    /// Returns the stored result, if any. Fails with `Conflict` if the row has an in-doubt marker for a different
    /// request, and with `InDoubt` if the body has no lease through which it could learn of the marker.
    pub(crate) async fn find_result(&self) -> Result<Option<Content>, LockError> {
        let (row, state) = self.lock(self.limits(), Some(self.plan.lock.name)).await?;
        let is_in_sqlite = row.dialect() == Dialect::Sqlite;
        self.is_in_sqlite.store(is_in_sqlite, Ordering::Release);
        let refusal = match state {
            RowState::Result(result) => return row.commit().await.map(|()| Some(result)),
            RowState::Mark(mark) => Some(mark.refusal(&self.plan)),
            RowState::Nothing => None,
        };
        row.roll_back().await;
        match refusal {
            Some(conflict @ LockError::Conflict { .. }) => Err(conflict),
            Some(doubt) if !self.plan.can_write_mark() => Err(doubt),
            _ => Ok(None),
        }
    }

    /// Stores the result. If another run stored a different result first, keeps and returns that one. Fails with
    /// `InDoubt` or `Conflict` if the row has a marker of which the body knows nothing.
    pub(crate) async fn store(&self, text: &[u8]) -> Result<Option<Content>, LockError> {
        self.retry(self.limits().step_timeout(), |limits| {
            self.write(limits, text, false)
        })
        .await
    }

    /// Retries storing the result in a background task, which a shutdown waits for. Returns `false` if the call has no
    /// in-doubt marker, the manager is at its limit for background writes, or there is no tokio runtime.
    pub(crate) fn store_later(self: Arc<Self>, text: Vec<u8>) -> bool {
        let permit = self
            .mark_expiry
            .get()
            .and_then(|_| self.reserve_late_write(text.len()));
        let (Some(permit), Ok(runtime)) = (permit, Handle::try_current()) else {
            return false;
        };
        let shutdown_guard = ShutdownGuard::new(&self.context);
        runtime.spawn(async move {
            let write = |limits| self.write(limits, &text, true);
            let stored = self.retry(BACKGROUND_RETRY_TIMEOUT, write).await;
            let name = self.plan.lock.name;
            if let Err(error) = stored
                && let Some(left_out) = CALL_LINES.may_log(name, "not stored later")
            {
                let reason = format!("the process no longer tries: {}", Redacted(&error));
                log_or_print!(error, name, reason, left_out, "result not stored");
            }
            drop((permit, shutdown_guard));
        });
        true
    }

    /// Makes one attempt to store the result, and returns a different result if the row already has one.
    ///
    /// With `is_late`, the result is only written over the in-doubt marker that this call wrote or pinned. The call no
    /// longer holds its lock, so an operator may have cleared the marker, and a retry may have written a new one.
    async fn write(
        &self,
        limits: Limits<'_>,
        text: &[u8],
        is_late: bool,
    ) -> Result<Option<Content>, LockError> {
        let (row, state) = self.lock(limits, None).await?;
        let has_own_mark = matches!(&state, RowState::Mark(mark) if self.mark_expiry.get() == Some(&row.expiry_after(mark.left)));
        let first = match state {
            RowState::Result(first) => {
                let is_own = row.found.as_ref().is_some_and(|found| found.text == text);
                row.commit().await?;
                (!is_own).then_some(first)
            }
            _ if is_late && !has_own_mark => {
                row.roll_back().await;
                return Ok(None);
            }
            RowState::Mark(mark) if self.mark_expiry.get().is_none() => {
                row.roll_back().await;
                return Err(mark.refusal(&self.plan));
            }
            _ => {
                row.replace(text, self.plan.result_ttl()).await?;
                None
            }
        };
        if let Some(marks) = self.in_redis.get() {
            marks.clone().delete().await;
        }
        Ok(first)
    }

    /// Retries `step` after transient errors, until `time` has elapsed or the manager has shut down.
    async fn retry<'a, T, F: Future<Output = Result<T, LockError>>>(
        &'a self,
        time: Duration,
        step: impl Fn(Limits<'a>) -> F,
    ) -> Result<T, LockError> {
        let mut limits = self.limits();
        let began = self.context.now();
        limits.max_wait = limits.step_timeout();
        let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        loop {
            let ended = step(limits).await;
            let is_transient = match ended {
                Err(
                    LockError::DatabaseDown { .. }
                    | LockError::RolledBack { .. }
                    | LockError::CommitUnknown { .. },
                ) => true,
                // An operator can fix credentials or privileges during the hour of background retries, but not while a
                // caller waits.
                Err(LockError::TransactionRefused { .. }) => time == BACKGROUND_RETRY_TIMEOUT,
                _ => false,
            };
            let has_timed_out = self.context.since(began) >= time;
            if !is_transient || has_timed_out || self.context.lifecycle.is_stopped() {
                return ended;
            }
            drop(ended);
            sleep_for(&self.context, backoff.next()).await;
        }
    }

    /// Passes the point of no return by writing an in-doubt marker. Fails if the key already has a marker or a result.
    async fn pass_point_of_no_return(&self, lease: &LeaseInner) -> Result<(), LockError> {
        let key = self.plan.lock.key.clone();
        let ttl = self.plan.result_ttl();
        let marks = no_return::earlier_marks(lease)?;
        let in_redis = marks.read_age(&|| lease.check_valid()).await?;
        if in_redis.is_some() {
            self.in_redis.get_or_init(|| marks);
        }
        let (row, state) = self.lock(self.limits(), None).await?;
        let mut mark = Mark {
            request_hash: None,
            age: in_redis.unwrap_or_default(),
            left: ttl,
            owner: None,
        };
        match state {
            RowState::Result(_) => {
                row.roll_back().await;
                return Err(LockError::busy(&key, Duration::ZERO, Vec::new()));
            }
            RowState::Mark(found) => {
                mark = Mark {
                    owner: None,
                    ..found
                }
            }
            // Copy the marker from Redis to the table, so that the key stays in doubt even if Redis loses it.
            RowState::Nothing if in_redis.is_some() => {}
            RowState::Nothing => {
                let no_owner =
                    |_| LockError::no_quorum(&key, "cannot create a random owner", Vec::new());
                let owner = self.context.new_owner().map_err(no_owner)?;
                mark.owner = Some(self.owner.get_or_init(|| owner).clone());
                mark.request_hash = self.plan.request_hash().map(Box::from);
                return self.write_mark(row, &mark).await;
            }
        }
        let refusal = mark.refusal(&self.plan);
        match refusal {
            LockError::InDoubt { .. } => self.write_mark(row, &mark).await?,
            _ => row.roll_back().await,
        }
        Err(refusal)
    }

    async fn write_mark(&self, row: Row<'_, D::Session>, mark: &Mark) -> Result<(), LockError> {
        let expiry = row.expiry_after(mark.left);
        row.replace(&mark.encode(), mark.left).await?;
        self.mark_expiry.get_or_init(|| expiry);
        Ok(())
    }

    async fn delete_own_mark(&self, limits: Limits<'_>) -> Result<(), LockError> {
        match self.lock(limits, None).await? {
            (row, RowState::Mark(mark)) if mark.owner.as_ref() == self.owner.get() => {
                row.clear().await
            }
            // An earlier attempt may have deleted the marker. Commit anyway, so that a failover cannot undo that
            // deletion.
            (row, _) => row.commit().await,
        }
    }

    /// Withdraws this call's in-doubt marker in a task, which continues if the body ends. Returns `None` if the call
    /// never tried to write its own marker, or if there is no tokio runtime.
    ///
    /// The task first retries for up to [`Limits::step_timeout`], and sends the outcome to the receiver. A shutdown
    /// waits for that phase. After a failure, the task keeps retrying if the manager has capacity.
    fn spawn_withdrawal(self: Arc<Self>) -> Option<oneshot::Receiver<Result<(), LockError>>> {
        self.owner.get()?;
        let runtime = Handle::try_current().ok()?;
        let (sender, response) = oneshot::channel();
        let shutdown_guard = ShutdownGuard::new(&self.context);
        runtime.spawn(async move {
            let delete = |limits| self.delete_own_mark(limits);
            let first = self.retry(self.limits().step_timeout(), delete).await;
            let has_failed = first.is_err();
            drop((sender.send(first), shutdown_guard));
            if has_failed && let Some(_permit) = self.reserve_late_write(0) {
                drop(self.retry(BACKGROUND_RETRY_TIMEOUT, delete).await);
            }
        });
        Some(response)
    }
}

impl<D: Database + Send + 'static> MarkTable for ResultRow<D> {
    fn is_in_sqlite(&self) -> bool {
        self.is_in_sqlite.load(Ordering::Acquire)
    }

    fn mark(self: Arc<Self>, lease: &LeaseInner) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(async move {
            let mut pending = WithdrawOnDrop(Some(Arc::clone(&self)));
            let passed = self.pass_point_of_no_return(lease).await;
            pending.0 = None;
            let Err(error) = passed else {
                return Ok(());
            };
            // The failed attempt may have written a marker. Withdraw it while the call still holds its lock, so that no
            // retry finds it in the meantime.
            drop(self.withdraw().await);
            Err(match error {
                LockError::CommitUnknown { key, .. } => {
                    let reason = "did not pass its point of no return, because the commit of the mark got no answer; try again";
                    let reason = reason.into();
                    LockError::DatabaseDown { key, reason }
                }
                LockError::DatabaseDown { key, reason } => {
                    let reason = format!("{reason}. If the function keeps a connection of that pool, its point of no return needs a second connection").into();
                    LockError::DatabaseDown { key, reason }
                }
                other => other,
            })
        })
    }

    fn withdraw(self: Arc<Self>) -> BoxFuture<'static, Result<(), LockError>> {
        let key = self.plan.lock.key.clone();
        let has_mark = self.owner.get().is_some();
        let response = self.spawn_withdrawal();
        Box::pin(async move {
            match response {
                Some(response) => response.await.ok(),
                None => (!has_mark).then_some(Ok(())),
            }
            .unwrap_or_else(|| Err(LockError::shutting_down(&key)))
        })
    }
}

/// A drop guard that withdraws the in-doubt marker if the point of no return is cancelled.
struct WithdrawOnDrop<D: Database + Send + 'static>(Option<Arc<ResultRow<D>>>);

impl<D: Database + Send + 'static> Drop for WithdrawOnDrop<D> {
    fn drop(&mut self) {
        drop(self.0.take().map(ResultRow::spawn_withdrawal));
    }
}

/// A guard that counts as a held lock, so that a shutdown waits until it is dropped.
struct ShutdownGuard(Arc<Context>);

impl ShutdownGuard {
    fn new(context: &Arc<Context>) -> Self {
        context.lifecycle.grants.enter();
        Self(Arc::clone(context))
    }
}

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.lifecycle.grants.leave();
    }
}
