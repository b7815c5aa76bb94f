//! The requests that wait for a slot in one shard's [`CongestionWindow`], and the rules by which they start or are rejected.

use std::collections::BTreeMap;
use std::time::Instant;

use tokio::sync::oneshot;

use super::load::Load;
use super::window::{CongestionWindow, MAX_LIMIT, Ticket};
use super::{Denied, Priority, Slot};
use crate::node::Lag;

/// Each priority above that of new calls may use this many slots of a full window, so that none of them starves.
const RESERVED_SLOTS: u32 = 2;

/// Timeouts are routine during an overload, so an attempt with priority then waits this many more times `node_timeout`.
const OVERLOAD_PATIENCE_TIMEOUTS: u32 = 8;

/// The limit on concurrent releases on a slow route. A server that others keep busy looks the same, and releasing
/// everything at once would overload it.
const SLOW_ROUTE_RELEASES: u32 = 16;

/// A request's position among those of its priority. Positions increase in arrival order.
pub(super) type Position = u64;

pub(super) type Caller = oneshot::Sender<Result<Slot, Denied>>;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) window: CongestionWindow,
    /// The waiting requests, by [`Priority`].
    waiting: [BTreeMap<Position, Waiter>; Priority::ALL.len()],
    last_position: Position,
    /// When a request was last admitted. Extra slots do not count, or releases would take the turns of waiting renewals.
    admitted_at: Instant,
    /// When an attempt was last admitted.
    attempted_at: Instant,
    /// Whether a task checks this queue periodically.
    pub(super) has_checker: bool,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    /// How many windows of the full size were ahead of the request.
    windows_ahead: u32,
    caller: Caller,
}

impl Queue {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            window: CongestionWindow::new(now),
            waiting: Default::default(),
            last_position: 0,
            admitted_at: now,
            attempted_at: now,
            has_checker: false,
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiting.iter().any(|waiting| !waiting.is_empty())
    }

    /// Updates the window from the servers' state.
    pub(super) fn observe(&mut self, load: &Load) {
        self.window.observe(load, self.has_waiters());
    }

    /// Starts a request if there is room and no other is ahead of it.
    pub(super) fn try_start(&mut self, priority: Priority, load: &Load) -> Option<Ticket> {
        if !self.waiting(priority).is_empty() {
            return None;
        }
        // Timeouts alone do not delay a release, because other processes may be waiting for its key.
        let is_exempt = priority == Priority::Release
            && !self.has_waiters()
            && !self.window.may_be_overloaded();
        if is_exempt || self.has_room(priority, load) {
            return Some(self.admit(priority, load.now));
        }
        self.has_extra_slot(priority, load)
            .then(|| self.window.start(priority, load.now))
    }

    pub(super) fn join(&mut self, priority: Priority, caller: Caller, now: Instant) -> Position {
        let waiting = u32::try_from(self.waiting(priority).len()).unwrap_or(u32::MAX);
        let ahead = waiting.saturating_add(self.window.in_use(priority));
        let waiter = Waiter {
            since: now,
            windows_ahead: ahead / MAX_LIMIT,
            caller,
        };
        self.last_position += 1;
        self.waiting[priority as usize].insert(self.last_position, waiter);
        self.last_position
    }

    pub(super) fn leave(&mut self, priority: Priority, position: Position) -> Option<Caller> {
        let waiter = self.waiting[priority as usize].remove(&position)?;
        Some(waiter.caller)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Caller> + use<> {
        let waiters = std::mem::take(&mut self.waiting).into_iter().flatten();
        waiters.map(|(_, waiter)| waiter.caller)
    }

    /// Removes the next request whose wait is over, and either starts it or returns why it is rejected.
    pub(super) fn take_next(&mut self, load: &Load) -> Option<(Caller, Result<Ticket, Denied>)> {
        Priority::ALL.into_iter().find_map(|priority| {
            let (_, first) = self.waiting(priority).first_key_value()?;
            let outcome = if self.has_room(priority, load) {
                Ok(self.admit(priority, load.now))
            } else if self.has_extra_slot(priority, load) {
                Ok(self.window.start(priority, load.now))
            } else {
                Err(self.denial(priority, first, load)?)
            };
            let (_, first) = self.waiting[priority as usize].pop_first()?;
            Some((first.caller, outcome))
        })
    }

    fn admit(&mut self, priority: Priority, now: Instant) -> Ticket {
        self.admitted_at = now;
        if priority.is_attempt() {
            self.attempted_at = now;
        }
        self.window.start(priority, now)
    }

    /// Returns why a request that has no room is rejected, or `None` if it keeps waiting.
    fn denial(&self, priority: Priority, waiter: &Waiter, load: &Load) -> Option<Denied> {
        if !priority.is_attempt() {
            return None;
        }
        if load.lag == Lag::Unavailable {
            // An outage must be reported promptly.
            return self.window.is_reduced().then_some(Denied::NoMajority);
        }
        // Without admission control, the attempt would have timed out after this many times `node_timeout`.
        let mut timeouts = waiter.windows_ahead + 1;
        if self.window.is_overloaded() {
            if priority == Priority::Normal {
                return load
                    .has_passed(1, waiter.since)
                    .then_some(Denied::Overloaded);
            }
            timeouts += OVERLOAD_PATIENCE_TIMEOUTS;
        }
        let until_timeout = self
            .window
            .timed_out_at?
            .saturating_duration_since(waiter.since);
        (until_timeout >= load.node_timeout.saturating_mul(timeouts)).then_some(Denied::NoMajority)
    }

    fn has_room(&self, priority: Priority, load: &Load) -> bool {
        if !priority.is_attempt() {
            return match load.lag {
                _ if load.is_shutting_down => true,
                Lag::Behind => self.is_stuck(load),
                // After a single pause, a delay would only use up time that the lock may need in an outage.
                _ if priority == Priority::Renewal && !self.window.is_overloaded() => true,
                Lag::CaughtUp | Lag::Unavailable => self.fits_window(priority, load),
            };
        }
        match load.lag {
            _ if self.window.in_use(priority) >= MAX_LIMIT => false,
            Lag::Behind => false,
            _ if priority == Priority::UrgentCompletion || !self.window.is_reduced() => true,
            _ if priority == Priority::Completion && load.is_shutting_down => true,
            Lag::CaughtUp => self.fits_window(priority, load),
            // If an overload has caused the outage, more attempts would keep the remaining nodes overloaded. A few are
            // needed, for example to detect that a Redis replica is back.
            Lag::Unavailable => load.has_passed(1, self.attempted_at),
        }
    }

    /// Whether a release may start without room, so that a process on a slow route does not block the others.
    fn has_extra_slot(&self, priority: Priority, load: &Load) -> bool {
        priority == Priority::Release
            && self.window.has_slow_route(load)
            && self.window.in_use(priority) < SLOW_ROUTE_RELEASES
    }

    fn fits_window(&self, priority: Priority, load: &Load) -> bool {
        let has_reserved_slot =
            priority != Priority::Normal && self.window.in_use(priority) < RESERVED_SLOTS;
        if !self.window.is_reduced() || has_reserved_slot {
            return true;
        }
        let is_next = self.waiting[..priority as usize]
            .iter()
            .all(BTreeMap::is_empty);
        is_next && (!self.window.is_full() || self.is_stuck(load))
    }

    /// Whether no request has been admitted for `node_timeout`. Admitting one then ensures progress if all responses are
    /// late, or if futures that are no longer polled hold all slots.
    fn is_stuck(&self, load: &Load) -> bool {
        load.has_passed(1, self.admitted_at)
    }

    fn waiting(&self, priority: Priority) -> &BTreeMap<Position, Waiter> {
        &self.waiting[priority as usize]
    }
}
