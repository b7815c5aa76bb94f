//! Acquires one of the `permits` of a lock. Each permit is an ordinary lock, and this process chooses which one it asks for.
//!
//! A call first guesses. If that permit is taken, it asks the nodes which ones are free. Nodes never choose, because their votes
//! would split.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select, select_all};
use tokio::time::{Instant, sleep, sleep_until};

use super::release_watch::{POLL, WATCHED_POLL, new_waiter};
use super::{Acquirer, long_wait, new_queue};
use crate::error::LockError;
use crate::local_queue::{PermitSet, Turn, Until};
use crate::node::{PermitKeys, WaiterId};
use crate::options::LockOptions;
use crate::quorum::{Grant, NotAcquired, Strategy, Vacancies, Wanted};
use crate::telemetry::CallMetrics;
use crate::util::time::{Backoff, between};

/// How often other processes may take a free permit first, before the lock counts as busy.
const MOST_RACES: usize = 32;

/// The pauses in milliseconds before further surveys, if a permit is taken on too few nodes. Its key may be about to go.
const DOUBTS: [u64; 3] = [1, 4, 16];

/// The shortest time between two surveys, for each permit. Each renewal of a holder causes one, in each process that waits. The
/// first time is for the process that has waited longest.
const SURVEY_PAUSE: (Duration, Duration) = (Duration::from_micros(20), Duration::from_micros(250));

/// The head start of the process that has waited longest. It is short, because that process may have got a permit since.
const AFTER_THE_NEXT: Duration = Duration::from_millis(1);

type Held = (Turn, Grant);

impl Acquirer {
    pub(super) async fn acquire_permit(
        &self,
        options: &LockOptions,
        permits: u16,
        until: Until,
        metrics: &CallMetrics,
        attempts: &mut u32,
    ) -> Result<Held, NotAcquired> {
        let (key, quorum) = (options.first_key(), &self.quorum);
        let caller = self.sets.enter(&key, permits, || new_queue(quorum));
        let first = async {
            let mut number = None;
            let first = self
                .first_in(&caller.0, &mut number, options, until)
                .await?;
            let search = Search {
                acquirer: self,
                options,
                set: &caller.0,
                permits,
                keys: PermitKeys::of(key.prefixed(&quorum.prefix)),
                first: Some(first),
                may_leave: true,
                waiter: None,
                is_next: true,
                last: None,
            };
            Box::pin(search.run(number, until, metrics, attempts)).await
        };
        match select(pin!(quorum.lifecycle.refuses(options.origin)), pin!(first)).await {
            Either::Right((held, _)) if quorum.lifecycle.admits(options.origin) => held,
            _ => Err(LockError::shutting_down(&key).into()),
        }
    }

    /// Waits until the caller is the first one in the queue.
    async fn first_in(
        &self,
        set: &PermitSet,
        number: &mut Option<u64>,
        options: &LockOptions,
        until: Until,
    ) -> Result<Turn, NotAcquired> {
        let now = self.quorum.runtime.now();
        let place =
            match set
                .queue
                .join_as(number, &options.first_key(), options.needs(), until, now)
            {
                Ok(first) => return Ok(first),
                Err(place) => place?,
            };
        Ok(long_wait::turn(place, options, until, now).await?.turn)
    }
}

/// The work of the first caller in the queue.
struct Search<'a> {
    acquirer: &'a Acquirer,
    options: &'a LockOptions,
    set: &'a Arc<PermitSet>,
    permits: u16,
    keys: PermitKeys,
    /// `None`: it asks for one of many free permits, and has let the next caller do the same.
    first: Option<Turn>,
    /// It has not lost a permit to another process yet.
    may_leave: bool,
    /// Set when it has found all permits taken.
    waiter: Option<WaiterId>,
    /// No other process has waited longer.
    is_next: bool,
    /// The last survey, if it found no permit.
    last: Option<Vacancies>,
}

impl Search<'_> {
    async fn run(
        mut self,
        mut number: Option<u64>,
        until: Until,
        metrics: &CallMetrics,
        attempts: &mut u32,
    ) -> Result<Held, NotAcquired> {
        let deadline = match until {
            Until::FirstAttempt => Some(Instant::now()),
            Until::Deadline(at) => Some(at.into()),
            Until::Forever => None,
        };
        let mut polls = Backoff::new(POLL.0, POLL.1);
        loop {
            if let Some(held) = self.take_offer(metrics) {
                return Ok(held);
            }
            let is_last = deadline.is_some_and(|at| at <= Instant::now());
            let began = Instant::now();
            *attempts = attempts.saturating_add(1);
            let error = match self.attempt().await {
                Ok(held) => return Ok(held),
                Err(error) => error,
            };
            let Some(first) = &self.first else {
                if is_last && !error.is_busy() {
                    return Err(error.into());
                }
                let first = self
                    .acquirer
                    .first_in(self.set, &mut number, self.options, until);
                (self.first, self.may_leave) = (Some(first.await?), false);
                continue;
            };
            if let Some(held) = self.take_offer(metrics) {
                return Ok(held);
            }
            first.record_failure(&error);
            if is_last {
                return Err(error.into());
            }
            if error.is_busy() && self.waiter.is_none() {
                // The next survey makes the nodes report changes.
                self.waiter = Some(new_waiter());
                continue;
            }
            self.pause(began, polls.next(), deadline).await;
        }
    }

    fn take_offer(&self, metrics: &CallMetrics) -> Option<Held> {
        let quorum = &self.acquirer.quorum;
        let held = self
            .set
            .take_offer(self.options.needs(), quorum.runtime.now())?;
        quorum.counters.handed_over.add();
        metrics.handed_over();
        Some(held)
    }

    async fn attempt(&mut self) -> Result<Held, LockError> {
        let (quorum, key) = (&self.acquirer.quorum, self.options.first_key());
        let mut wanted = Wanted {
            origin: self.options.origin,
            ..Wanted::new(&key, self.options.ttl)
        };
        self.last = None;
        let others_wait = self.first.as_ref().and_then(Turn::next_needs).is_some();
        let mut earlier = quorum.background.on_its_way(&key);
        let mut choice = self.set.guess(others_wait);
        let (mut races, mut doubts) = (0..MOST_RACES, DOUBTS.into_iter());
        loop {
            if let Some(permit) = choice {
                self.first
                    .take_if(|_| self.may_leave && self.set.has_plenty());
                wanted.permit = Some(self.keys.key(permit.index()));
                let error = match quorum.acquire(&wanted, Strategy::AllAtOnce).await {
                    Ok(grant) => return Ok((self.set.hold(permit), grant)),
                    Err(error) => error.into_error(&key),
                };
                self.set.forget_survey();
                if !error.is_busy() || self.first.is_none() || races.next().is_none() {
                    return Err(error);
                }
            }
            let found = self.survey(&wanted).await;
            let mut found = found.inspect_err(|_| self.set.forget_survey())?;
            choice = self.set.choose(std::mem::take(&mut found.free));
            if choice.is_some() {
                continue;
            }
            if let Some(release) = earlier.take() {
                release.complete().await;
            } else {
                match doubts
                    .next()
                    .filter(|_| found.is_in_doubt && self.waiter.is_none())
                {
                    Some(millis) => sleep(Duration::from_millis(millis)).await,
                    None => return Err(self.last.insert(found).busy.clone()),
                }
            }
        }
    }

    async fn survey(&mut self, wanted: &Wanted) -> Result<Vacancies, LockError> {
        let quorum = &self.acquirer.quorum;
        let keys = (0..self.permits)
            .map(|index| self.keys.key(index))
            .collect();
        let Some(waiter) = &self.waiter else {
            return quorum.survey(wanted, &keys, false).await;
        };
        // The flag tells the holders that this process waits. A free permit does not wait for it.
        let flag = pin!(quorum.watch(&wanted.key, waiter));
        let survey = pin!(quorum.survey(wanted, &keys, true));
        let (watched, found) = match select(flag, survey).await {
            Either::Left((watched, survey)) => (watched, survey.await),
            Either::Right((Ok(found), flag)) if found.free.is_empty() => (flag.await, Ok(found)),
            Either::Right((found, _)) => return found,
        };
        self.is_next = watched.is_none_or(|watched| watched.is_next);
        found
    }

    /// Waits until a permit may be free: one was released here or elsewhere, or has expired.
    async fn pause(&self, surveyed: Instant, poll: Duration, deadline: Option<Instant>) {
        let watches = self.last.as_ref().map_or(&[][..], |last| &last.watches);
        let poll = match watches {
            [] => poll,
            _ => between(WATCHED_POLL.0, WATCHED_POLL.1),
        };
        let first_end = self.last.as_ref().and_then(|last| last.first_end);
        let pause = first_end.map_or(poll, |end| poll.min(end + Duration::from_millis(1)));
        let each = if self.is_next {
            SURVEY_PAUSE.0
        } else {
            SURVEY_PAUSE.1
        };
        let soonest = surveyed + each * self.permits.into();
        let again = (Instant::now() + pause).max(soonest);
        let time = pin!(sleep_until(deadline.map_or(again, |end| again.min(end))));
        let reported = pin!(async {
            // If the nodes report releases, this process learns of its own ones together with the others.
            if watches.is_empty() {
                return self.set.released.notified().await;
            }
            select_all(watches.iter().map(|watch| Box::pin(watch.changed()))).await;
            if !self.is_next {
                sleep(AFTER_THE_NEXT).await;
            }
            if Instant::now() < soonest {
                sleep_until(soonest).await;
            }
        });
        select(select(time, reported), pin!(self.set.offered.notified())).await;
    }
}
