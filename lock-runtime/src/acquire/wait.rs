//! The retry loop shared by locks and semaphores. It repeats attempts until the call has its lock or its deadline has
//! passed.

use std::future::pending;
use std::pin::pin;

use futures_util::future::{Either, join, select};
use tokio::time::{Instant, sleep_until};

use super::WaitingCaller;
use super::release_watch::ReleaseWatch;
use crate::error::LockError;
use crate::quorum::NotAcquired;
use crate::util::yielding::yield_now;

/// The outcome of an attempt, other than an error that ends the call immediately.
pub(super) enum Attempted<T> {
    Held(T),
    /// The call returns this error if this was its final attempt.
    Failed(LockError),
    /// Retry immediately. This attempt does not count as the final one.
    Again,
}

/// Requests locks or a semaphore permit from the nodes.
pub(super) trait Acquisition {
    type Held;

    /// Waits in the local queue again, if the previous attempt gave up a turn.
    async fn queue(&mut self) -> Result<(), NotAcquired>;

    /// Makes one attempt. If the lock is busy and the call will keep waiting, sets up `watch` to detect the release.
    async fn attempt(
        &mut self,
        watch: &mut ReleaseWatch,
        is_last: bool,
        count: &mut u32,
    ) -> Result<Attempted<Self::Held>, NotAcquired>;

    /// Completes when a change in this process, such as a freed permit, makes another attempt worthwhile.
    async fn local_change(&self) {
        pending::<()>().await;
    }
}

/// Runs the retry loop, and counts the attempts in `count`.
pub(super) async fn until_held<A: Acquisition>(
    caller: WaitingCaller<'_>,
    mut acquisition: A,
    count: &mut u32,
) -> Result<A::Held, NotAcquired> {
    let mut watch = ReleaseWatch::default();
    loop {
        acquisition.queue().await?;
        let is_last = caller.deadline().is_some_and(|at| at <= Instant::now());
        match acquisition.attempt(&mut watch, is_last, count).await? {
            Attempted::Held(held) => return Ok(held),
            Attempted::Failed(error) if is_last => return Err(error.into()),
            Attempted::Failed(_) => {}
            Attempted::Again => continue,
        }
        // Boxed, because most calls never have to wait between attempts.
        Box::pin(wait_before_retry(caller, &acquisition, &mut watch)).await?;
    }
}

/// Waits between attempts. It yields even if the next attempt is already due, because attempts that fail immediately
/// would otherwise block the caller's thread.
async fn wait_before_retry(
    caller: WaitingCaller<'_>,
    acquisition: &impl Acquisition,
    watch: &mut ReleaseWatch,
) -> Result<(), LockError> {
    let lifecycle = &caller.acquirer.context.lifecycle;
    let origin = caller.policy.lock.origin;
    let retry_at = watch.next_attempt();
    let is_crowded = watch.crowd.polls_one_node();
    let time = pin!(sleep_until(
        caller.deadline().map_or(retry_at, |end| retry_at.min(end))
    ));
    let shutdown = pin!(lifecycle.wait_until_closed(origin));
    let local = pin!(acquisition.local_change());
    let was_released = {
        let released = pin!(watch.released());
        let first = select(select(released, local), select(time, shutdown));
        matches!(join(first, yield_now()).await, (Either::Left(_), ()))
    };
    watch.expects_contention = was_released || is_crowded;
    if !lifecycle.accepts(origin) {
        return Err(LockError::shutting_down(&caller.policy.lock.key));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;
    use crate::LockManager;
    use crate::local_queue::Until;

    /// An acquisition that always fails immediately and is always ready for another attempt.
    struct Failing<F>(F);

    impl<F: Fn()> Acquisition for Failing<F> {
        type Held = ();

        async fn queue(&mut self) -> Result<(), NotAcquired> {
            Ok(())
        }

        async fn attempt(
            &mut self,
            _: &mut ReleaseWatch,
            _: bool,
            count: &mut u32,
        ) -> Result<Attempted<()>, NotAcquired> {
            *count += 1;
            assert!(*count < 100, "the loop neither yields nor ends");
            self.0();
            let busy = LockError::busy(&"k".into(), Duration::ZERO, Vec::new());
            Ok(Attempted::Failed(busy))
        }

        async fn local_change(&self) {}
    }

    async fn wait(during_attempt: impl Fn(&LockManager)) -> Result<(), NotAcquired> {
        let locks = LockManager::in_memory();
        let plan = locks.lock("k").plan();
        let caller = WaitingCaller {
            acquirer: &locks.inner.acquirer,
            policy: &plan.policy(),
            metrics: &locks.inner.meters.of("test"),
            until: Until::Forever,
        };
        until_held(caller, Failing(|| during_attempt(&locks)), &mut 0).await
    }

    #[tokio::test]
    async fn a_shutdown_during_an_attempt_ends_the_loop() {
        assert_matches!(
            wait(|locks| locks.inner.quorum.stop()).await,
            Err(NotAcquired::Error(LockError::ShuttingDown { .. }))
        );
    }

    #[tokio::test]
    async fn the_loop_yields_even_if_its_sleeps_end_at_once() {
        assert!(wait(|_| {}).now_or_never().is_none());
    }
}
