//! A held lock: its grants, its expiry, its [renewal] and its release. It does not know what runs under it,
//! so the caller of a release says what to [`Leave`] on the nodes.

mod renewal;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use tokio::sync::Notify;

use super::renewer::{Renewer, Ticket};
use super::result::FreshResult;
use crate::error::NodeVote;
use crate::key::{LockKey, PerKey};
use crate::local_queue::{Turn, handover};
use crate::options::{LockSettings, RedisUse};
use crate::quorum::expiry::{End, Expiry};
use crate::quorum::{Grant, Quorum, Release, Tenure};
use crate::schedule::Schedule;
use crate::telemetry::{CALL_LINES, CallLosses, CallMetrics, Loss, log, report};
use crate::util::mutex::Locked;

pub(super) use renewal::LateRenewal;

#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) metrics: CallMetrics,
    pub(super) name: &'static str,
    pub(super) ttl: Duration,
    redis: RedisUse,
    /// Whether the lock is renewed on the nodes.
    pub(super) is_renewed: bool,
    releases_in_background: bool,
    acquired: Instant,
    /// The fencing token, if the caller requested one.
    pub(super) fence: Option<u64>,
    pub(super) permit: u16,
    tenure: Arc<Tenure>,
    pub(super) renewer: Arc<Renewer>,
    pub(super) ticket: Ticket,
    state: Mutex<State>,
    is_released: AtomicBool,
    /// Whether a shutdown has told the holder to stop.
    is_stopped: AtomicBool,
    /// Wakes the guarded function's task when the lock is lost.
    pub(crate) waker: AtomicWaker,
    pub(super) ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The held locks with their turns in the local queue. Empty after the release. A lost lock gives up its turn, so
    /// that other local callers can request it.
    grants: PerKey<(Option<Turn>, Grant)>,
    /// The nodes' votes on the last renewal if it was inconclusive, and otherwise empty.
    failed_renewal: Vec<NodeVote>,
    /// When the last request was sent that a majority confirmed, for the lock that expires first.
    confirmed_at: Option<Instant>,
    late_renewals: Vec<LateRenewal>,
}

/// What a release leaves on the nodes.
pub(super) enum Leave {
    Nothing,
    /// A last-run record.
    Run(Schedule),
    Result(Box<FreshResult>),
}

impl Held {
    pub(super) fn new(
        quorum: &Arc<Quorum>,
        renewer: Arc<Renewer>,
        lock: &LockSettings,
        metrics: CallMetrics,
        mut grants: PerKey<(Turn, Grant)>,
    ) -> Self {
        let acquired = quorum.context.now();
        let until = grants.iter().map(|(_, grant)| grant.until()).min();
        let confirmed_at = grants.iter().map(|(_, grant)| grant.sent).min();
        let expiry = if lock.redis.is_optional() {
            Expiry::sliding(acquired, lock.ttl)
        } else {
            Expiry::new(acquired, until.unwrap_or(acquired), lock.max_hold)
        };
        let tenure = Arc::new(Tenure::new(expiry, CallLosses::new(lock.name, &metrics)));
        let keep = Some(lock.hold_at_least).filter(|keep| !keep.is_zero());
        for (turn, grant) in &mut grants {
            grant.keep_until = keep.and_then(|keep| acquired.checked_add(keep));
            turn.record_lease(&tenure, acquired);
        }
        let fences = grants.iter().filter_map(|(_, grant)| grant.fencing_token());
        let fence = fences.max().filter(|_| lock.fenced);
        let permit = grants.first().map_or(0, |(turn, _)| turn.index());
        let grants = grants.into_iter();
        let grants = grants.map(|(turn, grant)| (Some(turn), grant)).collect();
        Self {
            quorum: Arc::clone(quorum),
            metrics,
            name: lock.name,
            ttl: lock.ttl,
            redis: lock.redis,
            is_renewed: lock.extend && lock.redis != RedisUse::Unused,
            releases_in_background: lock.releases_in_background,
            acquired,
            fence,
            permit,
            tenure,
            ticket: renewer.next_ticket(),
            renewer,
            state: Mutex::new(State {
                grants,
                confirmed_at,
                ..State::default()
            }),
            is_released: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            ended: Notify::new(),
        }
    }

    /// Returns how long the lock remains valid, and records the loss if the deadline has passed. It ignores a shutdown, so
    /// that a function that cannot be cancelled keeps its lock.
    pub(super) fn left(&self) -> Result<Duration, End> {
        let now = self.now();
        loop {
            if let Some(end) = self.tenure.expiry.end() {
                return Err(end);
            }
            let left = self.tenure.expiry.remaining(now);
            if !left.is_zero() {
                return Ok(left);
            }
            if let Some(end) = self.tenure.expiry.expire(now) {
                self.record_end(end);
            }
        }
    }

    /// Returns the remaining time without side effects. Unlike [`left`](Self::left), it never records or logs a loss.
    pub(super) fn peek_remaining(&self) -> Duration {
        self.tenure.expiry.remaining(self.now())
    }

    /// Returns the current deadline, or `None` if the lock has ended.
    fn deadline(&self) -> Option<Instant> {
        // The clock is read first, so that a pause of this thread cannot make the result too late.
        let now = self.now();
        let left = self.left().ok()?;
        Some(now.checked_add(left).unwrap_or(now))
    }

    /// Returns why the lock was lost, also after the release.
    pub(crate) fn loss(&self) -> Option<Loss> {
        match self.tenure.expiry.end()? {
            End::Lost(loss) => Some(loss),
            End::Released => None,
        }
    }

    /// How long the lock has been held.
    pub(crate) fn age(&self) -> Duration {
        self.now().saturating_duration_since(self.acquired)
    }

    /// Starts the `max_hold` clock of a lock that does not need the nodes, once the database has granted it. With
    /// `extend = false`, the limit is the TTL instead.
    pub(crate) fn start_max_hold(&self, lock: &LockSettings) {
        let limit = if lock.extend {
            lock.max_hold
        } else {
            Some(lock.ttl)
        };
        if let Some(limit) = limit.filter(|_| lock.redis.is_optional()) {
            self.tenure.expiry.end_after(self.now(), limit);
        }
    }

    /// Marks the lock as lost, unless it has already ended.
    pub(crate) fn lose(&self, loss: Loss) {
        if self.tenure.expiry.set_end(End::Lost(loss)) {
            self.record_end(End::Lost(loss));
        }
    }

    /// Records that a shutdown has told the holder to stop. Returns whether this is the first time.
    pub(super) fn set_stopped(&self) -> bool {
        !self.is_stopped.swap(true, Ordering::AcqRel)
    }

    /// Wakes the function and all tasks that wait for the end. An ended lock also gives up its turns, so that other local
    /// callers can request it.
    pub(super) fn notify(&self) {
        if self.tenure.expiry.end().is_some() {
            let mut state = self.state();
            let grants = state.grants.iter_mut();
            let turns: Vec<_> = grants.filter_map(|(turn, _)| turn.take()).collect();
            drop(state);
            drop(turns);
        }
        self.waker.wake();
        self.ended.notify_waiters();
    }

    /// Reads from the grant for `key`, which is gone after the release.
    pub(super) fn read<T>(&self, key: &LockKey, read: fn(&Grant) -> Option<T>) -> Option<T> {
        let state = self.state();
        let mut grants = state.grants.iter();
        read(&grants.find(|(_, grant)| grant.key == *key)?.1)
    }

    /// Whether the nodes granted all of the locks. Only a call whose rows are its lock can run without that.
    pub(crate) fn was_granted(&self) -> bool {
        let state = self.state();
        state.grants.iter().all(|(_, grant)| grant.was_granted)
    }

    /// Releases the locks, or hands a single lock to the next local caller. Only the first call has an effect. It calls
    /// `leave` once the lock has ended, because what it leaves can change until then.
    pub(super) fn release(&self, leave: impl FnOnce() -> Leave) -> PerKey<Release> {
        // After a fork, the lock belongs to the parent process, and a mutex may stay locked forever in the child.
        let runtime = &self.quorum.context.runtime;
        if self.is_released.swap(true, Ordering::AcqRel) || runtime.was_forked() {
            return PerKey::new();
        }
        let deadline = self.deadline();
        let is_held = deadline.is_some();
        if let Some(deadline) = deadline.filter(|_| !self.redis.is_optional()) {
            self.tenure.last_deadline.get_or_init(|| deadline);
        }
        let mut state = std::mem::take(&mut *self.state());
        self.renewer.remove(self.ticket);
        if self.tenure.expiry.set_end(End::Released) {
            self.record_end(End::Released);
        }
        self.ended.notify_waiters();
        match leave() {
            Leave::Nothing => self.release_grants(&mut state, None, is_held),
            Leave::Run(schedule) => self.release_grants(&mut state, Some(schedule), is_held),
            Leave::Result(result) => {
                // Any other locks are released when `state` is dropped.
                if let Some((turn, mut grant)) = state.grants.pop() {
                    // The result's retries are timed by the lock's expiry, which each renewal has moved.
                    grant.sent = state.confirmed_at.unwrap_or(grant.sent);
                    grant.released_by = is_held.then(|| self.tenure.clone());
                    result.store(self, turn, grant, is_held);
                }
                PerKey::new()
            }
        }
    }

    /// Releases or hands over each lock, with a last-run record for `run`.
    fn release_grants(
        &self,
        state: &mut State,
        run: Option<Schedule>,
        is_held: bool,
    ) -> PerKey<Release> {
        let is_alone = state.grants.len() == 1 && run.is_none();
        let may_hand_over = is_held && state.failed_renewal.is_empty() && is_alone;
        let releases = state.grants.drain(..).filter_map(|(turn, mut grant)| {
            // The nodes did not grant this lock (`redis = optional`), so there is no release to wait for and no
            // handover.
            if !grant.was_granted {
                if let Some(schedule) = run {
                    self.quorum.record_later(grant.key.clone(), schedule);
                }
                drop((grant, turn));
                return None;
            }
            if let Some(schedule) = run {
                grant.succeed(schedule);
            }
            grant.releases_in_background = self.releases_in_background;
            grant.released_by = is_held.then(|| self.tenure.clone());
            match turn {
                Some(turn) if may_hand_over => handover::hand_over_or_release(turn, grant),
                Some(turn) => Some(handover::release(turn, grant)),
                None => Some(grant.release()),
            }
        });
        releases.collect()
    }

    /// Updates the metrics for the end of the lock, and logs a loss. Called once, by whichever caller ended it.
    fn record_end(&self, end: End) {
        if let End::Lost(loss) = end {
            if loss != Loss::ShutDown {
                let counters = &self.quorum.context.counters;
                self.tenure.losses.count_in_stats(counters);
            }
            // If a shutdown stopped the holder, that has already been recorded as a loss.
            if !self.is_stopped.load(Ordering::Acquire) {
                self.record_loss(loss);
            }
        }
        // With `redis = unused`, no lock expires after `ttl`, so a long hold is no reason for an alert.
        let ttl = (self.redis != RedisUse::Unused).then_some(self.ttl);
        self.metrics.held(self.age(), ttl);
    }

    pub(super) fn record_loss(&self, loss: Loss) {
        let (name, reason) = (self.name, loss.label());
        self.tenure.losses.count_in_metrics(loss);
        if let Some(left_out) = CALL_LINES.may_log(name, reason) {
            report(move || log!(warn, name, reason, left_out, "lock lost"));
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.quorum.context.now()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}
