//! The state of held locks, from their acquisition to their release. The [`Lease`](super::Lease), the renewer and the
//! guarded function share it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Context;
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use futures_util::{StreamExt, stream};
use tokio::sync::Notify;

use super::inner_jobs::InnerJobs;
use super::nesting::Nesting;
use super::no_return::NoReturn;
use super::renewer::{Renewer, Ticket, pause_before_renewal};
use super::result::{Chosen, FreshResult};
use super::turns::TransactionSlot;
use crate::error::{Listed, LockError, NodeVote};
use crate::key::{LockKey, PerKey};
use crate::local_queue::{Turn, handover};
use crate::node::{Content, KeptRecord};
use crate::options::LockOptions;
use crate::quorum::expiry::{End, Expiry};
use crate::quorum::{Grant, Marks, Quorum, Release, Renewed, wait_until, window};
use crate::telemetry::{CALL_LINES, CallMetrics, Loss, RenewalOutcome, report};
use crate::util::mutex::Locked;

#[derive(Debug)]
pub struct LeaseInner {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) options: LockOptions,
    pub(crate) metrics: CallMetrics,
    acquired: Instant,
    /// When the body of a job started, which can be after a wait for its database.
    pub(crate) job_started: OnceLock<Instant>,
    /// The fencing token.
    pub(crate) fence: Option<u64>,
    pub(super) permit: u16,
    expiry: Arc<Expiry>,
    pub(super) renewer: Arc<Renewer>,
    pub(super) ticket: Ticket,
    pub(crate) inner_jobs: InnerJobs,
    state: Mutex<State>,
    is_released: AtomicBool,
    /// The function has succeeded.
    has_succeeded: AtomicBool,
    /// The function has not begun, because the database was away, had its rows locked, or has refused its tick.
    pub(crate) waits_for_database: AtomicBool,
    /// A function runs under it. Only its end releases the locks.
    is_guarded: AtomicBool,
    /// That function, and the functions that it has called and that finish in tasks of their own.
    pub(crate) functions: AtomicUsize,
    /// A shutdown has told the function to stop.
    is_stopped: AtomicBool,
    /// The task of the function.
    function: AtomicWaker,
    ended: Notify,
    pub(super) nesting: Nesting,
    pub(super) no_return: NoReturn,
}

#[derive(Debug, Default)]
struct State {
    /// Empty after the release. A lock that was lost has no turn any more, so that other callers can ask for it.
    grants: PerKey<(Option<Turn>, Grant)>,
    /// The answers to the last renewal, if it failed.
    failed_renewal: Vec<NodeVote>,
    result: Option<Box<FreshResult>>,
    /// It ends after the release, so the next transaction finds the lock free.
    turn: Option<TransactionSlot>,
}

impl LeaseInner {
    pub(super) fn new(
        quorum: &Arc<Quorum>,
        renewer: Arc<Renewer>,
        options: LockOptions,
        metrics: CallMetrics,
        mut grants: PerKey<(Turn, Grant)>,
    ) -> Arc<Self> {
        let acquired = quorum.runtime.now();
        let until = grants.iter().map(|(_, grant)| grant.until()).min();
        let expiry = Arc::new(if options.redis_is_optional {
            Expiry::sliding(acquired, options.ttl)
        } else {
            Expiry::new(acquired, until.unwrap_or(acquired), options.max_hold())
        });
        let keep = Some(options.hold_at_least).filter(|keep| !keep.is_zero());
        for (turn, grant) in &mut grants {
            grant.keep_until = keep.and_then(|keep| acquired.checked_add(keep));
            let left = expiry.remaining(acquired);
            let busy = LockError::busy(turn.key(), left, Vec::new());
            turn.record_lease(&expiry, &busy);
        }
        let fences = grants.iter().filter_map(|(_, grant)| grant.token());
        let fence = fences.max().filter(|_| options.fenced);
        let permit = grants.first().map_or(0, |(turn, _)| turn.index());
        let grants = grants.into_iter();
        let grants = grants.map(|(turn, grant)| (Some(turn), grant)).collect();
        let inner = Arc::new(Self {
            quorum: Arc::clone(quorum),
            options,
            metrics,
            acquired,
            job_started: OnceLock::new(),
            fence,
            permit,
            expiry,
            ticket: renewer.next_ticket(),
            renewer,
            inner_jobs: InnerJobs::default(),
            state: Mutex::new(State {
                grants,
                ..State::default()
            }),
            is_released: AtomicBool::new(false),
            has_succeeded: AtomicBool::new(false),
            waits_for_database: AtomicBool::new(false),
            is_guarded: AtomicBool::new(false),
            functions: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            function: AtomicWaker::new(),
            ended: Notify::new(),
            nesting: Nesting::here(),
            no_return: NoReturn::default(),
        });
        let used = inner
            .options
            .ttl
            .saturating_sub(inner.expiry.remaining(acquired));
        let renewal = inner.next_look(pause_before_renewal(inner.options.ttl, used));
        inner.renewer.add(&inner, renewal.unwrap_or(acquired));
        inner
    }

    /// The remaining time.
    ///
    /// # Errors
    ///
    /// How the lease ended. It never comes back.
    pub(crate) fn left(&self) -> Result<Duration, End> {
        let left = self.left_for_renewer()?;
        if self.quorum.lifecycle.is_stopped() {
            self.stop();
            return Err(End::Lost(Loss::ShutDown));
        }
        Ok(left)
    }

    /// The remaining time, without regard to a shutdown. So a function that a shutdown could not stop keeps its lock.
    pub(super) fn left_for_renewer(&self) -> Result<Duration, End> {
        let now = self.quorum.runtime.now();
        loop {
            if let Some(end) = self.expiry.end() {
                return Err(end);
            }
            let left = self.expiry.remaining(now);
            if !left.is_zero() {
                return Ok(left);
            }
            if let Some(end) = self.expiry.expire(now) {
                self.record_end(end);
            }
        }
    }

    /// Ends the lease, if it has not ended.
    pub(crate) fn lose(&self, loss: Loss) {
        if self.expiry.set_end(End::Lost(loss)) {
            self.record_end(End::Lost(loss));
        }
    }

    /// A shutdown has waited long enough. A lease that was acquired by hand ends. A function has to stop first.
    fn stop(&self) {
        let is_first = !self.is_stopped.swap(true, Ordering::AcqRel);
        if is_first {
            self.quorum.counters.stopped.add();
            self.record_loss(Loss::ShutDown);
        }
        if !self.is_guarded.load(Ordering::Acquire) {
            self.lose(Loss::ShutDown);
        }
    }

    /// Wakes the function and everything that waits for the end, if the lease has ended. Then other callers of this
    /// process can ask for the lock.
    pub(super) fn notify_if_ended(&self) {
        if self.left().is_ok() {
            return;
        }
        if self.expiry.end().is_some() {
            let mut state = self.state();
            let grants = state.grants.iter_mut();
            let turns: Vec<_> = grants.filter_map(|(turn, _)| turn.take()).collect();
            drop(state);
            drop(turns);
        }
        self.function.wake();
        self.ended.notify_waiters();
    }

    /// The end of a shutdown: releases the locks, unless a function still runs under them.
    pub(super) fn release_if_unused(&self) {
        if !self.is_guarded.load(Ordering::Acquire) {
            drop(self.release());
        }
    }

    /// Whether it holds this lock.
    pub(crate) fn holds(&self, quorum: &Arc<Quorum>, key: &LockKey) -> bool {
        Arc::ptr_eq(&self.quorum, quorum) && self.options.keys.contains(key) && self.left().is_ok()
    }

    pub(crate) fn prefixed_keys(&self) -> impl Iterator<Item = Arc<str>> {
        self.options
            .keys
            .iter()
            .map(|key| key.prefixed(&self.quorum.prefix))
    }

    /// Keeps this turn until the release. Returns the one that it had.
    pub(crate) fn replace_turn(&self, turn: Option<TransactionSlot>) -> Option<TransactionSlot> {
        std::mem::replace(&mut self.state().turn, turn)
    }

    /// The marks of its key, until the lock is released.
    pub(crate) fn marks(&self) -> Option<Marks> {
        let (key, state) = (self.options.first_key(), self.state());
        let mut grants = state.grants.iter();
        grants.find(|(_, grant)| grant.key == key)?.1.marks()
    }

    /// The marks that functions without a table have left for its key.
    #[cfg(feature = "remember")]
    pub(crate) fn earlier_marks(&self) -> Option<Marks> {
        self.state().grants.first()?.1.earlier_marks()
    }

    /// The transaction has its rows. If these are its lock, `max_hold` counts from now.
    pub(crate) fn holds_rows(&self) {
        let options = &self.options;
        let most = options.extend.then(|| options.max_hold());
        if let (true, Some(most)) = (options.redis_is_optional, most.unwrap_or(Some(options.ttl))) {
            self.expiry.end_after(self.quorum.runtime.now(), most);
        }
    }

    /// Whether the nodes have granted it. Otherwise, it has `redis = optional`.
    pub(crate) fn was_granted(&self) -> bool {
        let state = self.state();
        state.grants.iter().all(|(_, grant)| grant.was_granted)
    }

    /// When the renewer has to look at it: for a renewal after this time, and at its end. `None`: it has ended.
    pub(super) fn next_look(&self, renewal: Duration) -> Option<Instant> {
        let now = self.quorum.runtime.now();
        let left = self.expiry.remaining(now);
        let pause = if self.options.extend {
            left.min(renewal)
        } else {
            left
        };
        now.checked_add(pause).filter(|_| !left.is_zero())
    }

    /// The remaining time, for a log. It changes nothing, and logs nothing.
    pub(super) fn peek(&self) -> Duration {
        self.expiry.remaining(self.quorum.runtime.now())
    }

    /// A function runs under it from now on.
    pub(crate) fn guard(&self) -> Result<(), End> {
        self.left()?;
        self.is_guarded.store(true, Ordering::Release);
        Ok(())
    }

    /// The function has returned, and not with an error. The release leaves its result, if it has one.
    pub(crate) fn succeed(&self, result: Option<Content>) -> Option<Chosen> {
        self.has_succeeded.store(true, Ordering::Release);
        let (result, chosen) = FreshResult::new(result?);
        self.state().result = Some(Box::new(result));
        Some(chosen)
    }

    /// The run before this one, as it was known when the lock was acquired.
    pub(crate) fn last_run(&self) -> Option<KeptRecord> {
        self.state().grants.first()?.1.last_run().cloned()
    }

    /// Whether it was held for a job that has succeeded, together with the jobs inside it.
    pub(crate) fn has_succeeded(&self) -> bool {
        self.options.schedule.is_some()
            && self.has_succeeded.load(Ordering::Acquire)
            && self.inner_jobs.unfinished().is_none()
    }

    /// Wakes this task when the lease ends.
    pub(crate) fn wake_at_end(&self, context: &Context<'_>) {
        self.function.register(context.waker());
    }

    pub(crate) async fn ended(&self) -> End {
        wait_until(&self.ended, || self.left().is_err()).await;
        self.left().err().unwrap_or(End::Released)
    }

    /// Releases the locks, or gives a single lock to the next caller. Has no effect the second time.
    pub(crate) fn release(&self) -> PerKey<Release> {
        // In a forked process, the lock belongs to the other process, and a mutex may be locked forever.
        if self.is_released.swap(true, Ordering::AcqRel) || self.quorum.runtime.was_forked() {
            return PerKey::new();
        }
        let is_held = self.left_for_renewer().is_ok();
        let mut state = std::mem::take(&mut *self.state());
        self.renewer.remove(self.ticket);
        if self.expiry.set_end(End::Released) {
            self.record_end(End::Released);
        }
        self.ended.notify_waiters();
        if self.leaves_mark() && !self.has_succeeded.load(Ordering::Acquire) {
            self.report_doubt("the function has passed its point of no return, and has no result");
        }
        if let Some(result) = state.result
            && let Some((turn, grant)) = state.grants.pop()
        {
            result.store(self, turn, grant, is_held);
            return PerKey::new();
        }
        let success = self.options.schedule.filter(|_| self.has_succeeded());
        if success.is_some() {
            self.metrics.succeeded(Duration::ZERO);
        }
        let is_alone = state.grants.len() == 1 && success.is_none();
        let may_go_on = is_held && state.failed_renewal.is_empty() && is_alone;
        let releases = state.grants.into_iter().map(|(turn, mut grant)| {
            // No node has this lock, so there is nothing to release or to hand over.
            if !grant.was_granted {
                if let Some(schedule) = success {
                    self.quorum.record_later(grant.key.clone(), schedule);
                }
                drop((grant, turn));
                return None;
            }
            if let Some(schedule) = success {
                grant.succeed(schedule);
            }
            grant.releases_in_background = self.options.releases_in_background;
            grant.released_by = is_held.then(|| self.metrics.clone());
            match turn {
                Some(turn) if may_go_on => handover::pass_on(turn, grant),
                Some(turn) => Some(handover::release(turn, grant)),
                None => Some(grant.release()),
            }
        });
        releases.flatten().collect()
    }

    /// Renews all locks. Returns false if too few nodes answered.
    pub(crate) async fn renew(&self) -> bool {
        let Ok(left) = self.left_for_renewer() else {
            return true;
        };
        let now = self.quorum.runtime.now();
        let until = now.checked_add(left).unwrap_or(now);
        let renewals: Vec<_> = {
            let state = self.state();
            let grants = state.grants.iter();
            grants.map(|(_, grant)| grant.renewal()).collect()
        };
        let renewals = renewals.into_iter().map(|mut renewal| {
            renewal.is_optional = self.options.redis_is_optional;
            renewal.run(until)
        });
        let renewals = stream::iter(renewals).buffer_unordered(self.renewals_at_a_time());
        let renewed = renewals.collect().await;
        if self.expiry.end() == Some(End::Released) {
            return true;
        }
        let is_known = self.record_renewal(renewed);
        self.notify_if_ended();
        is_known
    }

    /// A lease with very many locks leaves half of the window to other leases.
    pub(super) fn renewals_at_a_time(&self) -> usize {
        window(self.quorum.node_timeout) / 2
    }

    fn record_renewal(&self, renewals: Vec<Renewed>) -> bool {
        let mut until: Option<Instant> = None;
        let mut failed = Vec::new();
        let is_held = self.left_for_renewer().is_ok();
        for renewed in renewals {
            self.metrics.renewed(match &renewed {
                Renewed::Until(_) if is_held => RenewalOutcome::Renewed,
                Renewed::Unknown(_) if is_held => RenewalOutcome::Inconclusive,
                _ => RenewalOutcome::Lost,
            });
            match renewed {
                Renewed::Until(end) => until = Some(until.map_or(end, |until| until.min(end))),
                Renewed::Unknown(votes) => failed = votes,
                Renewed::Taken => self.lose(Loss::Taken),
            }
        }
        let is_known = failed.is_empty();
        if let Some(until) = until.filter(|_| is_known) {
            self.expiry.renew(self.quorum.runtime.now(), until);
        }
        let had_failed = {
            let mut state = self.state();
            let had_failed = !state.failed_renewal.is_empty();
            // After a loss, the first failure explains it.
            if is_held || !had_failed {
                state.failed_renewal.clone_from(&failed);
            }
            had_failed
        };
        if is_held {
            self.log_renewal(&failed, had_failed);
        }
        is_known
    }

    fn log_renewal(&self, failed: &[NodeVote], had_failed: bool) {
        let name = self.options.name;
        if !failed.is_empty() && !had_failed {
            if let Some(left_out) = CALL_LINES.may_log(name, "not renewed") {
                let votes = Listed(failed).to_string();
                report(move || {
                    let votes = votes.trim_start_matches(": ");
                    tracing::warn!(name, votes, left_out, "lock renewal failed, retrying");
                });
            }
        } else if failed.is_empty()
            && had_failed
            && let Some(left_out) = CALL_LINES.may_log(name, "renewed again")
        {
            report(move || tracing::info!(name, left_out, "lock renewed again"));
        }
    }

    /// The answers to the last renewal, if it failed.
    pub(crate) fn failed_renewal(&self) -> Vec<NodeVote> {
        self.state().failed_renewal.clone()
    }

    /// How long the lock has been held.
    pub(crate) fn age(&self) -> Duration {
        let now = self.quorum.runtime.now();
        now.saturating_duration_since(self.acquired)
    }

    /// Is called once, by the caller that has ended the lease.
    fn record_end(&self, end: End) {
        if let End::Lost(loss) = end {
            if loss != Loss::ShutDown {
                self.quorum.counters.lost.add();
            }
            // The function knows it already if a shutdown has stopped it.
            if !self.is_stopped.load(Ordering::Acquire) {
                self.record_loss(loss);
            }
        }
        self.metrics.held(self.age(), self.options.ttl);
    }

    fn record_loss(&self, loss: Loss) {
        let (name, reason) = (self.options.name, loss.label());
        self.metrics.lost(loss);
        if let Some(left_out) = CALL_LINES.may_log(name, reason) {
            report(move || tracing::warn!(name, reason, left_out, "lock lost"));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}
