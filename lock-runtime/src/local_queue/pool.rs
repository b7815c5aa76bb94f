//! The callers of one process that want one of the `permits` of a lock.
//!
//! They queue as other callers do. But the first one leaves the queue when it has a permit, or asks for one of many free ones. A holder then has a
//! [`Slot`]. When its function ends, it offers its lock to the first caller, under the rules of a [handover](super::handover).

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::{LocalQueue, Needs, QueuePermit, Until, handover};
use crate::key::LockKey;
use crate::quorum::{Grant, Origin};
use crate::util::mutex::Locked;
use crate::util::time::random;

/// See [`Pool::has_plenty`].
const PLENTY: usize = 8;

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
    /// The permits that were free in the last survey, and that no caller has chosen since.
    vacant: Vec<u16>,
}

/// A permit that this process holds or asks for.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) pool: Arc<Pool>,
    pub(super) index: u16,
    pub(super) is_held: bool,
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
    /// Reserves a permit that is probably free. `None`: a survey is better, for example because it serves further callers too.
    pub(crate) fn guess(self: &Arc<Self>, others_wait: bool) -> Option<QueuePermit> {
        let mut state = self.state.locked();
        if state.vacant.is_empty() {
            // The first request is a guess, because only that can give new nodes their vote.
            if state.is_crowded || others_wait && !state.held.is_empty() {
                return None;
            }
            let index = state.choose(0..self.permits)?;
            state.vacant.push(index);
        }
        self.reserve(&mut state)
    }

    /// Reserves one of the permits that the nodes report as free.
    pub(crate) fn choose(self: &Arc<Self>, mut free: Vec<u16>) -> Option<QueuePermit> {
        let mut state = self.state.locked();
        free.retain(|index| !state.held.contains(index));
        state.is_crowded = free.len() <= 1;
        state.vacant = free;
        self.reserve(&mut state)
    }

    fn reserve(self: &Arc<Self>, state: &mut State) -> Option<QueuePermit> {
        let index = state.vacant.swap_remove(below(state.vacant.len())?);
        state.held.insert(index);
        let pool = Arc::clone(self);
        Some(QueuePermit::of_slot(
            &self.key,
            Slot {
                pool,
                index,
                is_held: false,
            },
        ))
    }

    /// Whether so many permits are free that the order in which callers ask does not matter.
    pub(crate) fn has_plenty(&self) -> bool {
        self.state.locked().vacant.len() >= PLENTY
    }

    /// The last survey was wrong, or has failed.
    pub(crate) fn forget_survey(&self) {
        let mut state = self.state.locked();
        state.is_crowded = false;
        state.vacant.clear();
    }

    /// The nodes have granted this permit.
    pub(crate) fn hold(&self, mut permit: QueuePermit) -> QueuePermit {
        if let Some(slot) = &mut permit.slot {
            slot.is_held = true;
        }
        self.forget_error();
        permit
    }

    fn forget_error(&self) {
        self.queue.forget_error(&self.key);
    }

    /// Keeps the lock for a caller. If there is none, both come back.
    pub(super) fn offer(&self, permit: QueuePermit, grant: Grant) -> Option<(QueuePermit, Grant)> {
        let mut state = self.state.locked();
        if state.offers.len() >= state.callers {
            return Some((permit, grant));
        }
        state.offers.push_back((grant, permit));
        drop(state);
        self.forget_error();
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
                self.forget_error();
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
        first.slot = Some(Box::new(Slot {
            pool,
            index,
            is_held: false,
        }));
        Some(first)
    }
}

impl State {
    fn choose(&self, permits: Range<u16>) -> Option<u16> {
        let mut others = permits.filter(|index| !self.held.contains(index));
        others.nth(below(others.clone().count())?)
    }
}

/// A random number, so that processes rarely choose the same permit.
fn below(count: usize) -> Option<usize> {
    (random().unwrap_or(0) as usize).checked_rem(count)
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
        if self.is_held {
            self.pool.forget_error();
            self.pool.released.notify_one();
        }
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
