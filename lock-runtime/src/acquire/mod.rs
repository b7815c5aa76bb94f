//! Acquires locks: waits in the queue of this process, asks the nodes, and waits for other processes.
//!
//! All of it runs in the future of the caller. If that is dropped, the locks that were acquired are released, and the
//! next caller gets the turn.

mod attempts;
mod in_turn;
mod long_wait;
mod permits;
mod release_watch;
mod standby;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::Either;

use crate::error::LockError;
use crate::key::{LockKey, PerKey};
use crate::lease::{Lease, Renewers};
use crate::local_queue::{LocalQueue, NextTurn, PermitSets, Turn, Until, handover};
use crate::options::LockOptions;
use crate::quorum::{Grant, NotAcquired, Quorum, Strategy, Wanted, longest_attempt};
use crate::telemetry::CallMetrics;

use attempts::Attempts;
use in_turn::Enclosed;

type Grants = PerKey<(Turn, Grant)>;

/// What the calls of a manager share.
#[derive(Debug)]
pub(crate) struct Acquirer {
    quorum: Arc<Quorum>,
    pub(crate) queue: Arc<LocalQueue>,
    sets: Arc<PermitSets>,
    pub(crate) renewers: Renewers,
    max_ttl: Duration,
    /// Its nodes never answer, so no call waits for them.
    pub(crate) is_unavailable: bool,
    /// How many more calls expect a busy lock, because an earlier one was busy.
    expect_busy: AtomicU8,
}

fn new_queue(quorum: &Quorum) -> LocalQueue {
    LocalQueue::new(longest_attempt(quorum.node_timeout)).after(quorum.startup.clone())
}

impl Acquirer {
    pub(crate) fn new(quorum: &Arc<Quorum>, max_ttl: Duration) -> Self {
        Self {
            quorum: Arc::clone(quorum),
            queue: Arc::new(new_queue(quorum)),
            sets: Arc::default(),
            renewers: Renewers::default(),
            max_ttl,
            is_unavailable: false,
            expect_busy: AtomicU8::new(0),
        }
    }

    /// Acquires all locks, or none. `attempts`: counts how often the nodes were asked.
    #[expect(
        clippy::manual_async_fn,
        reason = "an `async fn` would keep the options twice"
    )]
    pub(crate) fn acquire(
        &self,
        options: LockOptions,
        metrics: &CallMetrics,
        attempts: &mut u32,
    ) -> impl Future<Output = Result<Lease, NotAcquired>> {
        async move {
            let _admitted = self.quorum.admit(&options.keys)?;
            let started = self.quorum.runtime.now();
            let until = match options.wait {
                Some(wait) if wait.is_zero() || self.is_unavailable => Until::FirstAttempt,
                None if self.is_unavailable => Until::FirstAttempt,
                // A deadline that the clock cannot express is none.
                Some(wait) => started
                    .checked_add(wait)
                    .map_or(Until::Forever, Until::Deadline),
                None => Until::Forever,
            };
            let acquired = {
                let work = pin!(match Enclosed::of(&options) {
                    Some(enclosed) => Either::Left(Box::pin(
                        self.acquire_in_turn(enclosed, &options, until, metrics, attempts)
                    )),
                    None => Either::Right(
                        self.acquire_until(&options, until, metrics, attempts)
                            .map_ok(|grants| (grants, None))
                    ),
                });
                let runtime = &self.quorum.runtime;
                long_wait::logged(pin!(runtime.run(work)), runtime, &options, until, started).await
            };
            let acquired = acquired.unwrap_or_else(|| {
                let reason =
                    "the thread or runtime of the lock manager has stopped, or has no timer";
                Err(LockError::no_quorum(&options.first_key(), reason, Vec::new()).into())
            });
            let (grants, turn) = acquired.map_err(|error| {
                let elapsed = self.quorum.runtime.now().saturating_duration_since(started);
                match error {
                    done @ NotAcquired::Done(_) => done,
                    NotAcquired::Refused(error) => self.explain(error, elapsed).into(),
                }
            })?;
            self.quorum.counters.acquired.add();
            let metrics = metrics.clone();
            let lease = Lease::new(&self.quorum, &self.renewers, options, metrics, grants);
            if turn.is_some() {
                lease.inner().replace_turn(turn);
            }
            // If the runtime is ending, no task can renew the lock.
            match lease.inner().left() {
                Ok(_) => Ok(lease),
                Err(end) => Err(lease.inner().unused_error(end).into()),
            }
        }
    }

    async fn acquire_until(
        &self,
        options: &LockOptions,
        until: Until,
        metrics: &CallMetrics,
        attempts: &mut u32,
    ) -> Result<Grants, NotAcquired> {
        if let Some(permits) = options.permits {
            let held = Box::pin(self.acquire_permit(options, permits, until, metrics, attempts));
            return Ok([held.await?].into());
        }
        let turns = {
            let mut next: PerKey<NextTurn> = match (&options.remember, &*options.keys) {
                (Some(_), _) => Box::pin(self.turns_unless_stored(options, until)).await?,
                // Most calls have one key, and their future needs no room for earlier turns.
                (None, [key]) => [self.wait_for_turn(key, options, until, &[]).await?].into(),
                (None, _) => Box::pin(self.wait_for_turns(options, until)).await?,
            };
            if let [only] = &mut *next
                && let Some(grant) = only.grant.take()
                && let Some(grant) = handover::take_over(grant, options.needs())
            {
                if !self.quorum.lifecycle.admits(options.origin) {
                    return Err(LockError::shutting_down(&grant.key).into());
                }
                self.quorum.counters.handed_over.add();
                metrics.handed_over();
                let turns = next.into_iter().map(|next| next.turn);
                return Ok(turns.zip([grant]).collect());
            }
            next.into_iter().map(|next| next.turn).collect()
        };
        // Boxed, because most calls that wait are in the queue, and do not need this state.
        Box::pin(Attempts::new(self, options, until, attempts).run(turns)).await
    }

    /// Waits in the queue of each key, in the same order as all other callers.
    async fn wait_for_turns(
        &self,
        options: &LockOptions,
        until: Until,
    ) -> Result<PerKey<NextTurn>, NotAcquired> {
        let mut turns: PerKey<NextTurn> = PerKey::with_capacity(options.keys.len());
        for key in &options.keys {
            let turn = self.wait_for_turn(key, options, until, &turns).await?;
            turns.push(turn);
        }
        Ok(turns)
    }

    /// `earlier`: the turns that the caller has for its other keys.
    async fn wait_for_turn(
        &self,
        key: &LockKey,
        options: &LockOptions,
        until: Until,
        earlier: &[NextTurn],
    ) -> Result<NextTurn, NotAcquired> {
        let now = self.quorum.runtime.now();
        let place = match self.queue.join(key, options.needs(), until, now) {
            Ok(turn) => {
                return Ok(NextTurn { grant: None, turn });
            }
            Err(place) => place?,
        };
        let record_wait = |later| {
            for earlier in earlier {
                earlier.turn.record_wait(later, now);
            }
        };
        record_wait(Some(key));
        let turn = long_wait::turn(place, options, until, now).await?;
        record_wait(None);
        Ok(turn)
    }

    /// The same for `remember`. A stored result needs no lock, so the call does not wait for a plain holder to get it.
    async fn turns_unless_stored(
        &self,
        options: &LockOptions,
        until: Until,
    ) -> Result<PerKey<NextTurn>, NotAcquired> {
        let key = options.first_key();
        let was_hidden = self.queue.may_hide_result(&key);
        if was_hidden {
            self.look_for_result(options).await?;
        }
        let turns = self.wait_for_turns(options, until).await;
        let is_busy = matches!(&turns, Err(NotAcquired::Refused(error)) if error.is_busy());
        if is_busy && !was_hidden && self.queue.may_hide_result(&key) {
            self.look_for_result(options).await?;
        }
        turns
    }

    /// Asks the nodes once, as another process would. Only a stored result ends the call.
    async fn look_for_result(&self, options: &LockOptions) -> Result<(), NotAcquired> {
        let wanted = Wanted {
            tokens: options.needs_token().into(),
            lookup: options.lookup(),
            origin: options.origin,
            ..Wanted::new(&options.first_key(), options.ttl)
        };
        match self.quorum.acquire(&wanted, Strategy::AllAtOnce).await {
            Err(done @ NotAcquired::Done(_)) => Err(done),
            Ok(_) | Err(NotAcquired::Refused(_)) => Ok(()),
        }
    }

    /// Adds how long the call has waited.
    fn explain(&self, error: LockError, elapsed: Duration) -> LockError {
        let counters = &self.quorum.counters;
        match error.with_elapsed(elapsed) {
            LockError::NoQuorum {
                key, reason, votes, ..
            } => {
                counters.no_quorum.add();
                let reason = format!("not acquired after {elapsed:.1?}: {reason}");
                LockError::no_quorum(&key, reason, votes).with_elapsed(elapsed)
            }
            error => {
                if error.is_busy() {
                    counters.busy.add();
                }
                error
            }
        }
    }
}
