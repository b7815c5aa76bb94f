//! Renews all leases of a manager, and ends those whose time is over.
//!
//! One task does this for all leases. It runs on the thread of the manager, so it continues while a function computes
//! without `.await`. If the task ends, its leases are lost.
//!
//! Four renewals run at a time for each millisecond of `node_timeout`, but at least 128 and at most 2,048. The most urgent one goes first.
//!
//! A manager of embedded nodes works on the runtimes of its callers, and has such a task on each of them.

use std::collections::{BTreeSet, HashMap};
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::runtime::Id;
use tokio::sync::Notify;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::{sleep, sleep_until};

use super::LeaseInner;
use super::pacing::RenewalPacing;
use crate::runtime::Runtime;
use crate::telemetry::Loss;
use crate::util::mutex::Locked;
use crate::util::time::between;

/// How many leases the task takes or finishes before the connections get their turn.
const TURN: usize = 256;

/// A renewal that failed stays in the window for this part of its pause. So an outage does not keep the thread busy.
const AFTER_FAILURE: Duration = Duration::from_millis(50);

/// The renewers of a manager.
#[derive(Debug, Default)]
pub(crate) struct Renewers {
    /// For the thread of the manager.
    own: Arc<Renewer>,
    of_callers: Mutex<HashMap<Id, Weak<Renewer>>>,
}

impl Renewers {
    /// The renewer for leases that are acquired here.
    pub(crate) fn here(&self, runtime: &Runtime) -> Arc<Renewer> {
        let Some(id) = runtime.id() else {
            return Arc::clone(&self.own);
        };
        let mut renewers = self.of_callers();
        if let Some(renewer) = renewers.get(&id).and_then(Weak::upgrade) {
            return renewer;
        }
        renewers.retain(|_, renewer| renewer.strong_count() > 0);
        let renewer = Arc::default();
        renewers.insert(id, Arc::downgrade(&renewer));
        renewer
    }

    /// Releases the leases that were lost, but not dropped yet. A shutdown does not wait for them.
    pub(crate) fn release_lost(&self) {
        for lease in self.leases() {
            if lease.left().is_err() {
                lease.release_if_unused();
            }
        }
    }

    /// Tells all leases that the manager was stopped.
    pub(crate) fn stop(&self) {
        for lease in self.leases() {
            lease.notify_if_ended();
            lease.release_if_unused();
        }
    }

    fn leases(&self) -> Vec<Arc<LeaseInner>> {
        let mut renewers = vec![Arc::clone(&self.own)];
        renewers.extend(self.of_callers().values().filter_map(Weak::upgrade));
        let leases = renewers.iter().flat_map(|renewer| {
            let queue = renewer.queue();
            let leases = queue.leases.values().map(|(lease, _)| Arc::clone(lease));
            leases.collect::<Vec<_>>()
        });
        leases.collect()
    }

    fn of_callers(&self) -> MutexGuard<'_, HashMap<Id, Weak<Renewer>>> {
        let renewers = self.of_callers.lock();
        renewers.unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Renewer {
    queue: Mutex<Queue>,
    /// Wakes the task.
    changed: Arc<Notify>,
    tickets: AtomicU64,
}

/// The number of a lease.
pub(super) type Ticket = u64;

#[derive(Debug, Default)]
struct Queue {
    /// All leases that are not released, and when to look at them.
    leases: HashMap<Ticket, (Arc<LeaseInner>, Instant)>,
    /// When the leases that are not lost are due.
    due: BTreeSet<(Instant, Ticket)>,
    has_task: bool,
    /// When the task looks next.
    next: Option<Instant>,
}

impl Queue {
    /// A planned look stays even if its lease was released. Otherwise each short lease would have to wake the task.
    fn plan_next(&mut self, now: Instant) -> Option<Instant> {
        let planned = self.next.filter(|next| now < *next);
        self.next = planned
            .into_iter()
            .chain(self.due.first().map(|(at, _)| *at))
            .min();
        self.next
    }

    /// Has no effect if the lease was released.
    fn schedule(&mut self, ticket: Ticket, at: Instant) {
        if let Some((_, before)) = self.leases.get_mut(&ticket) {
            self.due.remove(&(*before, ticket));
            *before = at;
            self.due.insert((at, ticket));
        }
    }
}

impl Renewer {
    /// For a new lease. It has its ticket before anything can release it.
    pub(super) fn next_ticket(&self) -> Ticket {
        self.tickets.fetch_add(1, Ordering::Relaxed)
    }

    /// Looks at the lease at this time, and then until its release.
    pub(super) fn add(self: &Arc<Self>, lease: &Arc<LeaseInner>, at: Instant) {
        let ticket = lease.ticket;
        let mut queue = self.queue();
        queue.leases.insert(ticket, (Arc::clone(lease), at));
        queue.due.insert((at, ticket));
        let had_task = std::mem::replace(&mut queue.has_task, true);
        let is_sooner = queue.next.is_none_or(|next| at < next);
        if is_sooner {
            queue.next = Some(at);
        }
        drop(queue);
        if !had_task {
            let task = Task {
                renewer: Arc::downgrade(self),
                changed: Arc::clone(&self.changed),
            };
            // If the runtime has ended, this drops the task, and the lease is lost.
            lease.quorum.runtime.spawn(task.run());
        } else if is_sooner {
            self.changed.notify_one();
        }
    }

    pub(super) fn remove(&self, ticket: Ticket) {
        let mut queue = self.queue();
        let removed = queue.leases.remove(&ticket);
        if let Some((_, at)) = &removed {
            queue.due.remove(&(*at, ticket));
        }
        drop(queue);
        drop(removed);
    }

    /// The leases to look at now. They are due again at their end, in case that a renewal takes too long.
    fn take_due(&self, now: Instant) -> Vec<Arc<LeaseInner>> {
        let mut queue = self.queue();
        let mut leases = Vec::new();
        while leases.len() < TURN
            && queue.due.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, ticket)) = queue.due.pop_first()
        {
            let Some((lease, _)) = queue.leases.get(&ticket) else {
                continue;
            };
            let lease = Arc::clone(lease);
            if let Some(end) = lease.next_look(Duration::MAX) {
                queue.schedule(ticket, end);
            }
            leases.push(lease);
        }
        leases
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.locked()
    }
}

/// The manager and all of its leases are gone.
impl Drop for Renewer {
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

/// The task of a renewer. If it ends before the renewer, all leases are lost.
struct Task {
    renewer: Weak<Renewer>,
    changed: Arc<Notify>,
}

impl Task {
    async fn run(self) {
        let mut pacing = RenewalPacing::default();
        let mut renewals = FuturesUnordered::new();
        while let Some(renewer) = self.renewer.upgrade() {
            let now = tokio::time::Instant::now().into_std();
            for lease in renewer.take_due(now) {
                if lease.options.extend && lease.left_for_renewer().is_ok() {
                    lease.warn_of_overrun();
                    pacing.add(&lease, now);
                } else {
                    look_again(&lease, Duration::MAX);
                }
            }
            while let Some(lease) = pacing.next(now) {
                renewals.push(renew(lease));
            }
            let next = renewer.queue().plan_next(now);
            drop(renewer);
            let pause = pin!(async {
                match next {
                    Some(next) => sleep_until(next.into()).await,
                    None => pending().await,
                }
            });
            let changed = pin!(self.changed.notified());
            let sooner = select(changed, pause);
            if renewals.is_empty() {
                sooner.await;
            } else if let Either::Left((first, _)) = select(renewals.next(), sooner).await {
                let more = std::iter::from_fn(|| renewals.next().now_or_never().flatten());
                for (lease, has_failed) in first.into_iter().chain(more).take(TURN) {
                    pacing.finished(&lease, has_failed);
                }
            }
            yield_now().await;
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let Some(renewer) = self.renewer.upgrade() else {
            return;
        };
        let mut queue = renewer.queue();
        queue.has_task = false;
        queue.due.clear();
        let leases: Vec<_> = queue
            .leases
            .values()
            .map(|(lease, _)| Arc::clone(lease))
            .collect();
        drop(queue);
        for lease in leases {
            lease.lose(Loss::RenewerGone);
            lease.notify_if_ended();
        }
    }
}

/// Returns the lease, and whether too few nodes answered.
async fn renew(lease: Arc<LeaseInner>) -> (Arc<LeaseInner>, bool) {
    let (ttl, sent) = (lease.options.ttl, lease.quorum.runtime.now());
    if lease.renew().await {
        let used = lease.quorum.runtime.since(sent);
        look_again(&lease, pause_before_renewal(ttl, used));
        return (lease, false);
    }
    let pause = pause_before_retry(ttl, lease.left_for_renewer().unwrap_or_default());
    // All renewals share one task, and would use up its budget.
    unconstrained(sleep(pause.min(AFTER_FAILURE))).await;
    look_again(&lease, pause.saturating_sub(AFTER_FAILURE));
    (lease, true)
}

/// Schedules the next look at a lease, or finishes it if it has ended.
fn look_again(lease: &LeaseInner, pause: Duration) {
    if let Some(at) = lease.next_look(pause) {
        return lease.renewer.queue().schedule(lease.ticket, at);
    }
    lease.notify_if_ended();
    // Otherwise, the holder releases it. A shutdown does not wait for that.
    if !lease.quorum.lifecycle.is_open() {
        lease.release_if_unused();
    }
}

/// A third of the TTL, or less if a stall has already `used` so much of it that under half would be left by then.
pub(super) fn pause_before_renewal(ttl: Duration, used: Duration) -> Duration {
    (ttl / 3).min((ttl / 2).saturating_sub(used))
}

/// Several attempts fit into the remaining time, but nodes in trouble do not get too many requests.
fn pause_before_retry(ttl: Duration, left: Duration) -> Duration {
    let most = (ttl / 20).min(left / 4);
    between(most / 2, most).clamp(Duration::from_millis(2), Duration::from_secs(1))
}
