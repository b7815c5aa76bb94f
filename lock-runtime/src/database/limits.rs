//! How long a call waits for the database.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::sleep;

use super::{DatabaseError, Session};
use crate::context::Context;
use crate::options::Plan;
use crate::util::random::random;

const MIN_STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// A call's database timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Limits<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) ttl: Duration,
    /// How long to wait for a connection or a row lock.
    pub(crate) max_wait: Duration,
    /// How long to wait for a locked row before returning `Busy`. This is set for admin operations, and for a call
    /// whose rows serve as its lock (`once_per` or `redis = optional`), unless it also claims the rows of an enclosing lock.
    pub(crate) busy_after: Option<Duration>,
}

impl<'a> Limits<'a> {
    pub(crate) fn of(context: &'a Arc<Context>, plan: &Plan) -> Self {
        let wait = plan.lock.wait.unwrap_or(Duration::MAX);
        Self {
            context,
            ttl: plan.lock.ttl,
            max_wait: plan.lock.database_timeout(),
            busy_after: plan.locks_rows().then_some(wait),
        }
    }

    /// Returns the timeout for a single statement, commit or rollback.
    pub(super) fn step_timeout(self) -> Duration {
        self.ttl.max(MIN_STEP_TIMEOUT)
    }

    /// Runs a statement, commit or rollback with a timeout. If the timeout elapses, its duration is returned as the
    /// error.
    pub(super) async fn with_timeout<T>(
        self,
        step: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let limit = self.step_timeout();
        within(self.context, limit, step).await.ok_or(limit)
    }
}

/// How long one attempt of a claim with `once_per` or `redis = optional` waits for locked rows in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowWait {
    /// Waits for up to about this long. The limit is a `statement_timeout`, because `lock_timeout` restarts whenever
    /// the row gets a new holder.
    UpTo(Duration),
    /// Fails almost immediately if a row is locked, but lets a slow claim finish. A `statement_timeout` cannot tell the
    /// two apart.
    Minimal,
}

/// Flattens the result of [`Limits::with_timeout`]. After a timeout, it also discards the session, because an
/// unresponsive connection must not return to its pool.
pub(super) fn discard_on_timeout<T>(
    step: Result<Result<T, DatabaseError>, Duration>,
    session: &mut impl Session,
) -> Result<T, DatabaseError> {
    step.unwrap_or_else(|limit| {
        session.discard();
        let rule = format!("the limit is one `ttl`, and at least {MIN_STEP_TIMEOUT:?}");
        Err(DatabaseError::new(
            None,
            format!("{} ({rule})", timeout_error(limit)),
        ))
    })
}

pub(super) fn timeout_error(limit: Duration) -> DatabaseError {
    DatabaseError::new(None, format!("no answer in {limit:.0?}"))
}

/// `limit_name` tells the user which setting to change.
pub(super) fn pool_timeout_error(limit: Duration, limit_name: &str) -> DatabaseError {
    let cause = "it is full, or the database is unreachable or slow to connect";
    DatabaseError {
        code: None,
        message: format!(
            "the pool gave no connection in {limit:.1?} ({limit_name}), because {cause}"
        ),
        is_pool_timeout: true,
    }
}

/// Waits up to `limit` for a connection. `wait` makes one attempt with the given timeout, and returns `None` if it
/// times out.
///
/// In an overloaded pool, each caller reaches the front of the queue just as it times out. The pool then closes the
/// connection that it had picked for that caller, and no call is served. A call that `is_queued` therefore leaves the
/// queue once, at a random time, and rejoins it. This staggers the deadlines, so the caller at the front has time left.
///
/// A call that is not queued waits without interruption, because its connection may be slow to open.
pub(super) async fn wait_with_requeue<T, F: Future<Output = Option<T>>>(
    limit: Duration,
    is_queued: bool,
    wait: impl Fn(Duration) -> F,
) -> Option<T> {
    if !is_queued {
        return wait(limit).await;
    }
    // The first wait lasts half the limit, plus exponential jitter with a mean of one eighth of the limit.
    let uniform = f64::from(random().unwrap_or(0).max(1)) / f64::from(u32::MAX);
    let first = Duration::try_from_secs_f64(limit.as_secs_f64() * (0.5 - uniform.ln() / 8.0));
    let first = first.unwrap_or(limit).min(limit);
    match wait(first).await {
        None if first < limit => wait(limit.saturating_sub(first)).await,
        ended => ended,
    }
}

/// Runs `work` with a timeout. Returns `None` if `time` elapses first.
pub(super) async fn within<T>(
    context: &Context,
    time: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    match select(pin!(work), pin!(sleep_for(context, time))).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Like [`within`], but also returns whether the future went unpolled for about one `ttl`.
///
/// A timer wakes the future twice per period, so a whole period without a poll is the caller's doing and not the
/// database's. PostgreSQL's idle timeout is at least a second, so the period is too.
pub(super) async fn within_and_was_idle<T>(
    limits: Limits<'_>,
    time: Duration,
    work: impl Future<Output = T>,
) -> (Option<T>, bool) {
    let context = limits.context;
    let period = limits.ttl.max(Duration::from_secs(1));
    let began = context.now();
    let mut work = pin!(work);
    let mut was_idle = false;
    loop {
        let polled = context.now();
        let left = time.saturating_sub(context.since(began));
        let output = within(context, left.min(period / 2), &mut work).await;
        was_idle |= context.since(polled) >= period;
        if output.is_some() || context.since(began) >= time {
            return (output, was_idle);
        }
    }
}

/// Sleeps on the manager's timer, or forever if no timer is available. Only the sleep enters the manager's runtime,
/// because a database driver needs its caller's runtime.
pub(super) async fn sleep_for(context: &Context, time: Duration) {
    let timer = pin!(async { sleep(time).await });
    if context.runtime.run(timer).await.is_none() {
        pending::<()>().await;
    }
}
