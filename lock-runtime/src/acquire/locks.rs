//! Asks the nodes for locks again and again, until the call has them or its time is over.

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Acquirer;
use super::release_watch::ReleaseWatch;
use crate::error::{LockError, Vote};
use crate::key::PerKey;
use crate::local_queue::{Turn, Until, handover};
use crate::node::Remaining;
use crate::options::LockOptions;
use crate::quorum::{Grant, NotAcquired, Strategy, Wanted, longest_attempt};

/// After a busy call, so many calls ask for the remaining time together with the lock. That saves a busy call its second round
/// trip, and costs the others one more command.
const EXPECT_BUSY: u8 = 64;

pub(super) struct Attempts<'a> {
    acquirer: &'a Acquirer,
    options: &'a LockOptions,
    until: Until,
    count: &'a mut u32,
    watch: ReleaseWatch,
    /// Exists if the last attempt expects a busy lock.
    remaining: Option<Remaining>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        acquirer: &'a Acquirer,
        options: &'a LockOptions,
        until: Until,
        count: &'a mut u32,
    ) -> Self {
        Self {
            acquirer,
            options,
            until,
            count,
            watch: ReleaseWatch::new(),
            remaining: None,
        }
    }

    pub(super) async fn run(
        mut self,
        mut turns: PerKey<Turn>,
    ) -> Result<PerKey<(Turn, Grant)>, NotAcquired> {
        let quorum = &self.acquirer.quorum;
        let others = &quorum.other_processes;
        let mut others_ask = turns.iter().any(|turn| others.wait_for(turn.key()));
        loop {
            let is_last = self.is_over();
            let needs_proof = is_last || turns.iter().any(Turn::needs_answer);
            let strategy = if others_ask && !needs_proof {
                Strategy::FirstNodeFirst
            } else {
                Strategy::AllAtOnce
            };
            *self.count = self.count.saturating_add(1);
            if is_last && turns.len() == 1 {
                let counted = self
                    .acquirer
                    .expect_busy
                    .fetch_update(Relaxed, Relaxed, |calls| calls.checked_sub(1));
                self.remaining = counted.is_ok().then(Remaining::default);
            }
            let acquired = self.acquire_all(&turns, strategy).await;
            if !quorum.lifecycle.admits(self.options.origin) {
                return Err(LockError::shutting_down(&self.options.first_key()).into());
            }
            let mut error = match acquired {
                Ok(grants) => return Ok(turns.into_iter().zip(grants).collect()),
                Err(NotAcquired::Done(record)) => {
                    for turn in &turns {
                        turn.record_done(self.options.lookup(), &record);
                    }
                    return Err(NotAcquired::Done(record));
                }
                // This is only about the request of this caller. Others may have another one.
                Err(NotAcquired::Refused(
                    error @ (LockError::InvalidTick { .. }
                    | LockError::Unreadable { .. }
                    | LockError::NodesFull { .. }),
                )) => return Err(error.into()),
                Err(NotAcquired::Refused(error)) => error,
            };
            if error.is_busy() {
                Box::pin(self.learn_holder(&mut error, is_last)).await;
            }
            if strategy == Strategy::AllAtOnce {
                let key = error.key();
                if let Some(turn) = turns.iter().find(|turn| Some(turn.key().as_str()) == key) {
                    turn.record_failure(&error);
                }
            }
            if is_last || strategy == Strategy::AllAtOnce && self.is_far_too_late() {
                return Err(error.into());
            }
            if turns.len() == 1 {
                others_ask = Box::pin(self.pause()).await;
            } else {
                // Other callers can have the free ones meanwhile.
                turns.clear();
                others_ask = Box::pin(self.pause()).await;
                let next = Box::pin(self.acquirer.wait_for_turns(self.options, self.until)).await?;
                turns = next.into_iter().map(|next| next.turn).collect();
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self.until {
            Until::Deadline(at) => Some(at.into()),
            Until::FirstAttempt | Until::Forever => None,
        }
    }

    fn is_over(&self) -> bool {
        let deadline = self.deadline();
        self.until == Until::FirstAttempt || deadline.is_some_and(|at| at <= Instant::now())
    }

    /// Whether the attempt has waited long for its place. A last attempt would wait as long again.
    fn is_far_too_late(&self) -> bool {
        let attempt = longest_attempt(self.acquirer.quorum.node_timeout);
        self.deadline()
            .is_some_and(|deadline| deadline.elapsed() > attempt)
    }

    /// Acquires the locks in their order. If one fails, the others are released.
    async fn acquire_all(
        &self,
        turns: &[Turn],
        strategy: Strategy,
    ) -> Result<PerKey<Grant>, NotAcquired> {
        let (ttl, lookup) = (self.options.ttl, self.options.lookup());
        let mut grants = PerKey::with_capacity(turns.len());
        for turn in turns {
            let tokens = match turns {
                _ if !self.options.needs_token() => 0,
                [turn] if self.options.remember.is_none() => {
                    handover::tokens(ttl, turn.next_needs())
                }
                _ => 1,
            };
            let quorum = &self.acquirer.quorum;
            let wanted = Wanted {
                tokens,
                lookup,
                origin: self.options.origin,
                remaining: self.remaining.clone(),
                ..Wanted::new(turn.key(), ttl)
            };
            grants.push(quorum.acquire(&wanted, strategy).await?);
        }
        if grants.len() > 1 {
            share_fence(&mut grants).await?;
            // The first locks were acquired earlier than the last one.
            grants.iter().try_for_each(Grant::check_time)?;
        }
        Ok(grants)
    }

    /// Finds out when the holder loses the lock, and watches the lock if the call waits for it.
    async fn learn_holder(&mut self, error: &mut LockError, is_last: bool) {
        let quorum = &self.acquirer.quorum;
        let LockError::Busy {
            key,
            retry_after,
            never_expires,
            votes,
            ..
        } = error
        else {
            return;
        };
        if is_last {
            if let Some(left) = self.watch.left() {
                *retry_after = left;
                return;
            }
            self.acquirer.expect_busy.store(EXPECT_BUSY, Relaxed);
            let known = match self
                .remaining
                .as_ref()
                .and_then(|remaining| remaining.get())
            {
                Some(remaining) => Some(*remaining),
                None => quorum
                    .holder(key, votes)
                    .await
                    .map(|holder| holder.remaining),
            };
            if let Some(remaining) = known {
                *never_expires = remaining.is_none();
                *retry_after = remaining.unwrap_or(*retry_after);
            }
            return;
        }
        let had_votes = votes.iter().any(|vote| vote.vote == Vote::Granted);
        let deadline = self.deadline();
        let watching = self.watch.start(quorum, key, had_votes);
        match deadline {
            Some(deadline) => drop(timeout_at(deadline, watching).await),
            None => watching.await,
        }
        *retry_after = self.watch.left().unwrap_or(*retry_after);
    }

    /// Waits for the right moment to ask again. Returns whether the lock was released. Then other processes ask too.
    async fn pause(&mut self) -> bool {
        let again = self.watch.next_attempt();
        let again = self.deadline().map_or(again, |end| again.min(end));
        let time = pin!(sleep_until(again));
        let refused = pin!(self.acquirer.quorum.lifecycle.refuses(self.options.origin));
        let released = pin!(self.watch.released());
        let first = select(released, select(time, refused)).await;
        matches!(first, Either::Left(_))
    }
}

/// Gives several locks the same fencing token. It is larger than the token of each earlier holder.
async fn share_fence(grants: &mut [Grant]) -> Result<(), LockError> {
    while let Some(largest) = grants.iter().filter_map(Grant::token).max()
        && grants.iter().any(|grant| grant.token() != Some(largest))
    {
        for grant in &mut *grants {
            grant.raise_fence(largest).await?;
        }
    }
    Ok(())
}
