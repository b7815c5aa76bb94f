//! Waits until Redis replicas have confirmed the writes made over a connection.
//!
//! `WAIT` blocks its connection, so the next one is sent only when the last has ended or its caller has timed out. It
//! covers all writes that completed before it was sent, so callers that arrive in the meantime share the next `WAIT`. Its
//! timeout is a third of `node_timeout`, so that the requests queued behind it still complete in time if the replicas are
//! unresponsive.
//!
//! Acquires, renewals, raised fencing tokens, in-doubt markers and releases that store a last-run record or result need
//! confirmation. A plain release does not: if a failover loses it, other callers merely wait until the lock expires.
//!
//! Each of those requests must write something, even if it repeats one whose response was lost. On a connection that has
//! not written, `WAIT` counts every replica at once.
//!
//! A lock survives a failover to a replica that confirmed it. If there are more replicas than required confirmations,
//! one that lacks the lock may be promoted.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use redis::Cmd;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::node::NodeError;
use crate::util::mutex::Locked;

/// The result of a `WAIT`: the number of replicas that confirmed, or an error message.
pub(super) type Confirmed = Result<u64, Arc<str>>;

#[derive(Debug)]
pub(super) struct Replicas {
    needed: u64,
    timeout_ms: u64,
    /// How long the result of a `WAIT` counts as current. An idle process sends none, so it would not notice that a
    /// replica is back.
    max_age: Duration,
    /// A single permit, held while a `WAIT` is in flight.
    running: Semaphore,
    /// Wakes all callers after a `WAIT`. Passing the permit along would wake only one in each pass through the runtime's
    /// queue, and on a busy thread their renewals would time out.
    completed: Notify,
    last: Mutex<LastWait>,
}

#[derive(Debug, Default)]
struct LastWait {
    /// The sequence number of the most recently started `WAIT`.
    number: u64,
    /// The sequence number and result of the most recently completed `WAIT`.
    result: Option<(u64, Confirmed)>,
    completed_at: Option<Instant>,
}

impl Replicas {
    pub(super) fn new(needed: usize, node_timeout: Duration) -> Self {
        Self {
            needed: u64::try_from(needed).unwrap_or(u64::MAX),
            // At least 1, because `WAIT` treats 0 as no timeout.
            timeout_ms: u64::try_from((node_timeout / 3).as_millis())
                .unwrap_or(u64::MAX)
                .max(1),
            max_age: node_timeout.saturating_mul(2),
            running: Semaphore::new(1),
            completed: Notify::new(),
            last: Mutex::default(),
        }
    }

    /// Checks that enough replicas confirm a write before one `WAIT` times out. Call this after receiving the write's
    /// response. `send` is used to issue a `WAIT`, unless another caller's already covers the write.
    pub(super) async fn confirm<F: Future<Output = Confirmed>>(
        &self,
        send: impl FnOnce(Cmd) -> F,
    ) -> Result<(), NodeError> {
        if self.needed == 0 {
            return Ok(());
        }
        let before = self.last().number;
        let covered = pin!(self.wait_for_result_after(before));
        let confirmed = match select(covered, pin!(self.running.acquire())).await {
            Either::Left((confirmed, _)) => confirmed,
            // The semaphore is never closed. Its last holder may have sent a `WAIT` since `covered` was polled.
            Either::Right((_running, _)) => match self.result_after(before) {
                Some(confirmed) => confirmed,
                None => self.send_wait(send).await,
            },
        };
        self.check(confirmed.map_err(NodeError::unusable)?)
    }

    /// Returns the result of a `WAIT` that was started after the one with the number `before`.
    fn result_after(&self, before: u64) -> Option<Confirmed> {
        let (number, confirmed) = self.last().result.clone()?;
        (number > before).then_some(confirmed)
    }

    async fn wait_for_result_after(&self, before: u64) -> Confirmed {
        loop {
            // Create this first, or a notification after the check would be missed.
            let completed = self.completed.notified();
            if let Some(confirmed) = self.result_after(before) {
                return confirmed;
            }
            completed.await;
        }
    }

    /// The caller must hold the permit.
    async fn send_wait<F: Future<Output = Confirmed>>(
        &self,
        send: impl FnOnce(Cmd) -> F,
    ) -> Confirmed {
        let number = {
            let mut last = self.last();
            last.number += 1;
            last.number
        };
        let mut command = redis::cmd("WAIT");
        command.arg(self.needed).arg(self.timeout_ms);
        let confirmed = send(command).await;

        let mut last = self.last();
        last.result = Some((number, confirmed.clone()));
        last.completed_at = Some(Instant::now());
        drop(last);
        self.completed.notify_waiters();
        confirmed
    }

    /// Fails if too few replicas confirmed the latest `WAIT`, provided that it is recent.
    pub(super) fn check_latest(&self) -> Result<(), NodeError> {
        if self.needed == 0 {
            return Ok(());
        }
        let last = self.last();
        let is_recent = last
            .completed_at
            .is_some_and(|at| at.elapsed() < self.max_age);
        match last.result {
            Some((_, Ok(confirmed))) if is_recent => self.check(confirmed),
            _ => Ok(()),
        }
    }

    fn check(&self, confirmed: u64) -> Result<(), NodeError> {
        let needed = self.needed;
        if confirmed >= needed {
            return Ok(());
        }
        let reason = format!("{confirmed} of {needed} required replicas confirmed it");
        Err(NodeError::unusable(reason))
    }

    fn last(&self) -> MutexGuard<'_, LastWait> {
        self.last.locked()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;

    use futures_util::future::join_all;
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt, poll};
    use tokio::sync::oneshot;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn callers_share_the_next_wait() {
        let replicas = Replicas::new(2, TIMEOUT);
        let sent = RefCell::new(Vec::new());
        let confirm = || {
            replicas.confirm(|command| {
                let expected = redis::cmd("WAIT").arg(2).arg(16).get_packed_command();
                assert_eq!(command.get_packed_command(), expected);
                let (answer, answered) = oneshot::channel::<Confirmed>();
                sent.borrow_mut().push(answer);
                async { answered.await.expect("an answer") }
            })
        };
        let answer = |confirmed| {
            let answer = sent.borrow_mut().remove(0);
            answer.send(confirmed).expect("the caller waits");
        };
        let mut first = pin!(confirm());
        assert!(poll!(&mut first).is_pending());
        let mut later = pin!(join_all([confirm(), confirm(), confirm()]));
        assert!(poll!(&mut later).is_pending());
        assert!(confirm().now_or_never().is_none(), "this caller gives up");
        assert_eq!(sent.borrow().len(), 1);

        answer(Ok(2));
        assert_eq!(first.await, Ok(()));
        assert!(poll!(&mut later).is_pending());
        assert_eq!(sent.borrow().len(), 1, "one for all the others");
        answer(Ok(1));
        let too_few = Err(NodeError::unusable("1 of 2 required replicas confirmed it"));
        assert_eq!(later.await, vec![too_few; 3]);
    }

    /// A busy thread needs long for one pass through its tasks, so the callers cannot wait for a pass each.
    #[test]
    fn all_callers_of_a_wait_end_in_one_pass() {
        let replicas = Replicas::new(1, TIMEOUT);
        let (answer, answered) = oneshot::channel();
        let mut first = pin!(replicas.confirm(async |_| answered.await.expect("an answer")));
        assert!(first.as_mut().now_or_never().is_none());

        // Such a set polls its future only after a wakeup.
        let caller = |_| FuturesUnordered::from_iter([replicas.confirm(async |_| Ok(1))]);
        let mut callers: Vec<_> = (0..100).map(caller).collect();
        for caller in &mut callers {
            assert_eq!(caller.next().now_or_never(), None);
        }

        answer.send(Ok(1)).expect("the caller waits");
        assert_eq!(first.now_or_never(), Some(Ok(())));
        // The first of them sends the next `WAIT`. The others run in the worst order.
        callers[1..].reverse();
        for caller in &mut callers {
            assert_eq!(caller.next().now_or_never(), Some(Some(Ok(()))));
        }
    }

    #[tokio::test]
    async fn a_cancelled_caller_does_not_block_the_others() {
        let replicas = Replicas::new(1, TIMEOUT);
        let silent = replicas.confirm(|_| std::future::pending());
        assert!(silent.now_or_never().is_none());
        let closed = replicas.confirm(async |_| Err("closed".into())).await;
        assert_eq!(closed, Err(NodeError::unusable("closed")));
        assert_eq!(replicas.confirm(async |_| Ok(5)).await, Ok(()));
        let unused = Replicas::new(0, TIMEOUT);
        let unused = unused.confirm(async |_| panic!("not needed"));
        assert_eq!(unused.await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_replica_is_soon_forgotten() {
        let replicas = Replicas::new(1, TIMEOUT);
        let missing = replicas.confirm(async |_| Ok(0)).await.unwrap_err();
        tokio::time::advance(TIMEOUT).await;
        assert_eq!(replicas.check_latest(), Err(missing));
        tokio::time::advance(TIMEOUT).await;
        assert_eq!(replicas.check_latest(), Ok(()));
    }

    #[test]
    fn a_wait_always_has_a_limit() {
        for (node_timeout, expected) in [
            (TIMEOUT, 16),
            (Duration::from_millis(1), 1),
            (Duration::ZERO, 1),
            (Duration::MAX, u64::MAX),
        ] {
            assert_eq!(Replicas::new(1, node_timeout).timeout_ms, expected);
        }
    }
}
