//! The one loop that waits, for locks and for permits. It asks again and again, until the call has its lock or its time is over.

use std::future::pending;
use std::pin::pin;

use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep_until};

use super::Wish;
use super::release_watch::ReleaseWatch;
use crate::error::LockError;
use crate::quorum::NotAcquired;

/// How one attempt has ended, unless it ends the call with an error.
pub(super) enum Attempted<T> {
    Held(T),
    /// The call returns this error if its time is over.
    Failed(LockError),
    /// The attempt does not count as the last one.
    Again,
}

/// Asks the nodes for locks, or for a permit.
pub(super) trait Asking {
    type Held;

    /// Waits in the queue of this process, if the last attempt has left it.
    async fn queue(&mut self) -> Result<(), NotAcquired>;

    /// Before it returns `Failed`, it tells the watch what to wait for.
    async fn attempt(
        &mut self,
        watch: &mut ReleaseWatch,
        is_last: bool,
        count: &mut u32,
    ) -> Result<Attempted<Self::Held>, NotAcquired>;

    /// Returns if a caller of this process has something for the next attempt. `is_watched`: the nodes report releases.
    async fn local_change(&self, _is_watched: bool) {
        pending::<()>().await;
    }
}

/// `count`: how often the nodes were asked.
pub(super) async fn until_held<A: Asking>(
    wish: Wish<'_>,
    mut asking: A,
    count: &mut u32,
) -> Result<A::Held, NotAcquired> {
    let mut watch = ReleaseWatch::default();
    loop {
        asking.queue().await?;
        let is_last = wish.deadline().is_some_and(|at| at <= Instant::now());
        match asking.attempt(&mut watch, is_last, count).await? {
            Attempted::Held(held) => return Ok(held),
            Attempted::Failed(error) if is_last => return Err(error.into()),
            Attempted::Failed(_) => {}
            Attempted::Again => continue,
        }
        // Boxed, because most calls never pause.
        Box::pin(pause(wish, &asking, &mut watch)).await;
    }
}

async fn pause(wish: Wish<'_>, asking: &impl Asking, watch: &mut ReleaseWatch) {
    let again = watch.next_attempt();
    let time = pin!(sleep_until(
        wish.deadline().map_or(again, |end| again.min(end))
    ));
    let refused = pin!(wish.acquirer.quorum.lifecycle.refuses(wish.options.origin));
    let local = pin!(asking.local_change(watch.is_watching()));
    let others = select(time, select(refused, local));
    let was_released = matches!(
        select(pin!(watch.released()), others).await,
        Either::Left(_)
    );
    watch.others_ask = was_released;
}
