//! The callers of one process that want one of the `permits` of a lock.
//!
//! They queue as other callers do, but the first one leaves the queue as soon as it has a permit of the lock. A holder then has a
//! [`Slot`]. When its function ends, it offers its lock to the first caller, under the rules of a [handover](super::handover).

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::{LocalQueue, Needs, QueuePermit, Until, handover};
use crate::key::LockKey;
use crate::quorum::{Grant, Origin};
use crate::util::mutex::Locked;
use crate::util::time::random;

/// The pools of a manager, by key and number of permits. A pool exists while it has a caller or a holder.
#[derive(Debug, Default)]
pub(crate) struct Pools(Mutex<HashMap<(LockKey, u16), std::sync::Weak<Pool>>>);

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Pool {
    pools: Arc<Pools>,
    key: LockKey,
    permits: u16,
    pub(crate) queue: Arc<LocalQueue>,
    state: Mutex<State>,
    /// A holder has offered its permit.
    pub(crate) offered: Notify,
    /// A holder has released its permit.
    pub(crate) released: Notify,
}

#[derive(Debug, Default)]
struct State {
    held: BTreeSet<u16>,
    callers: usize,
    /// At most one for each caller. The lock is first, so it is released before its slot is free.
    offers: VecDeque<(Grant, QueuePermit)>,
    /// The nodes had at most one free permit, so a guess would fail.
    is_crowded: bool,
}

/// A permit that this process holds.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) pool: Arc<Pool>,
    pub(super) index: u16,
}

/// Counts a caller until it is dropped.
#[derive(Debug)]
pub(crate) struct Caller(pub(crate) Arc<Pool>);

impl Pools {
    /// `queue` creates the queue of a new pool.
    pub(crate) fn enter(
        self: &Arc<Self>,
        key: &LockKey,
        permits: u16,
        queue: impl FnOnce() -> LocalQueue,
    ) -> Caller {
        let mut pools = self.0.locked();
        let known = pools.entry((key.clone(), permits)).or_default();
        let pool = known.upgrade().unwrap_or_else(|| {
            Arc::new(Pool {
                pools: Arc::clone(self),
                key: key.clone(),
                permits,
                queue: Arc::new(queue()),
                state: Mutex::default(),
                offered: Notify::new(),
                released: Notify::new(),
            })
        });
        *known = Arc::downgrade(&pool);
        drop(pools);
        pool.state.locked().callers += 1;
        Caller(pool)
    }
}

impl Pool {
    /// A permit that is probably free.
    pub(crate) fn guess(&self) -> Option<u16> {
        let state = self.state.locked();
        state.choose(0..self.permits).filter(|_| !state.is_crowded)
    }

    /// One of the permits that the nodes report as free.
    pub(crate) fn choose(&self, free: &[u16]) -> Option<u16> {
        let mut state = self.state.locked();
        state.is_crowded = free.len() <= 1;
        state.choose(free.iter().copied())
    }

    /// The nodes did not answer. The next attempt begins with a guess, because only that can give new nodes their vote.
    pub(crate) fn forget_survey(&self) {
        self.state.locked().is_crowded = false;
    }

    /// The nodes have granted this permit.
    pub(crate) fn hold(self: &Arc<Self>, index: u16) -> QueuePermit {
        self.state.locked().held.insert(index);
        self.queue.forget_error(&self.key);
        let pool = Arc::clone(self);
        QueuePermit::of_slot(&self.key, Slot { pool, index })
    }

    /// Keeps the lock for a caller. If there is none, both come back.
    pub(super) fn offer(&self, permit: QueuePermit, grant: Grant) -> Option<(QueuePermit, Grant)> {
        let mut state = self.state.locked();
        if state.offers.len() >= state.callers {
            return Some((permit, grant));
        }
        state.offers.push_back((grant, permit));
        drop(state);
        self.queue.forget_error(&self.key);
        self.offered.notify_one();
        None
    }

    /// Takes the first offer that fits, and releases those before it.
    pub(crate) fn take_offer(&self, needs: Needs, now: Instant) -> Option<(QueuePermit, Grant)> {
        loop {
            let (grant, permit) = self.state.locked().offers.pop_front()?;
            if !(handover::may_go_on(&grant, now) && handover::fits(&grant, &needs, now)) {
                drop(handover::release(permit, grant));
            } else if let Some(grant) = handover::take_over(grant, needs) {
                self.queue.forget_error(&self.key);
                return Some((permit, grant));
            }
        }
    }

    /// Keeps new callers from asking the nodes. `None`: a caller asks already, and has its place among the other processes.
    pub(super) fn stand_back(self: &Arc<Self>) -> Option<QueuePermit> {
        let needs = Needs {
            ttl: Duration::ZERO,
            fenced: false,
            alone: true,
            lookup: None,
            origin: Origin::Running,
        };
        let joined = self
            .queue
            .join(&self.key, needs, Until::Forever, Instant::now());
        let mut first = joined.ok()?;
        // It keeps the pool, but no permit of the lock.
        let (pool, index) = (Arc::clone(self), self.permits);
        first.slot = Some(Box::new(Slot { pool, index }));
        Some(first)
    }
}

impl State {
    /// At random, so that processes rarely choose the same one.
    fn choose(&self, permits: impl Iterator<Item = u16> + Clone) -> Option<u16> {
        let mut others = permits.filter(|index| !self.held.contains(index));
        let position = (random().unwrap_or(0) as usize).checked_rem(others.clone().count())?;
        others.nth(position)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let (mut pools, name) = (self.pools.0.locked(), (self.key.clone(), self.permits));
        // A new pool may have replaced this one already.
        if pools
            .get(&name)
            .is_some_and(|pool| pool.strong_count() == 0)
        {
            pools.remove(&name);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.pool.state.locked().held.remove(&self.index);
        self.pool.queue.forget_error(&self.pool.key);
        self.pool.released.notify_one();
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut state = self.0.state.locked();
        state.callers -= 1;
        let needed = state.offers.len().min(state.callers);
        let unused = state.offers.split_off(needed);
        drop(state);
        drop(unused);
    }
}
