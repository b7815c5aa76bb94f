//! The attempts that wait for a slot in one shard's [`Window`], and the rules by which they start or are rejected.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::load::Load;
use super::window::{MAX_LIMIT, Window};
use super::{Denied, Priority, Slot};
use crate::node::LATENCY_NOISE;

/// How often a queue with waiting attempts looks at the servers, in addition to when an attempt starts or ends.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// An attempt's position among those of its priority. Positions increase in arrival order.
pub(super) type Position = u64;

pub(super) type Caller = oneshot::Sender<Result<Slot, Denied>>;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) window: Window,
    /// The waiting attempts, by [`Priority`].
    waiting: [BTreeMap<Position, Waiter>; 2],
    last_position: Position,
    /// When the next periodic check is due, or `None` if no task makes them.
    pub(super) next_check: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    /// Whether the attempt would have started at once if the servers were healthy.
    fits_full_window: bool,
    caller: Caller,
}

impl Queue {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            window: Window::new(now),
            waiting: Default::default(),
            last_position: 0,
            next_check: None,
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiting.iter().any(|waiting| !waiting.is_empty())
    }

    /// Updates the window from the servers' state.
    pub(super) fn observe(&mut self, load: &Load) {
        // The checks run on the thread that reads the responses, so if one is late, the responses were read late too.
        let lateness = |due| load.now.saturating_duration_since(due);
        if self.next_check.map(lateness) > Some(LATENCY_NOISE) {
            self.window.record_stall();
        }
        self.window.update(load, self.has_waiters());
    }

    /// Starts an attempt if there is room and no other is ahead of it.
    pub(super) fn try_start(&mut self, priority: Priority, load: &Load) -> bool {
        let may_start = self.waiting(priority).is_empty() && self.has_room(priority, load);
        if may_start {
            self.window.start(priority, load.now);
        }
        may_start
    }

    pub(super) fn join(&mut self, priority: Priority, caller: Caller, now: Instant) -> Position {
        let waiting = u32::try_from(self.waiting(priority).len()).unwrap_or(u32::MAX);
        let ahead = waiting.saturating_add(self.window.in_use(priority));
        let waiter = Waiter {
            since: now,
            fits_full_window: f64::from(ahead) < MAX_LIMIT,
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

    /// Removes the next attempt whose wait is over, and either starts it or returns why it is rejected.
    pub(super) fn take_next(&mut self, load: &Load) -> Option<(Caller, Result<Priority, Denied>)> {
        [Priority::High, Priority::Normal]
            .into_iter()
            .find_map(|priority| {
                let outcome = self.outcome_of_first(priority, load)?;
                let (_, first) = self.waiting[priority as usize].pop_first()?;
                if outcome.is_ok() {
                    self.window.start(priority, load.now);
                }
                Some((first.caller, outcome.map(|()| priority)))
            })
    }

    /// Returns `None` if there is no attempt with this priority, or if the first one has to keep waiting.
    fn outcome_of_first(&self, priority: Priority, load: &Load) -> Option<Result<(), Denied>> {
        let (_, first) = self.waiting(priority).first_key_value()?;
        if self.has_room(priority, load) {
            return Some(Ok(()));
        }
        if load.now.saturating_duration_since(first.since) < load.node_timeout {
            return None;
        }
        if priority == Priority::Normal && self.window.is_overloaded() {
            return Some(Err(Denied::Overloaded));
        }
        // Without admission control, the attempt would have timed out by now.
        let has_timed_out = first.fits_full_window && load.is_timing_out() && !load.is_outage();
        has_timed_out.then_some(Err(Denied::TimedOut))
    }

    fn has_room(&self, priority: Priority, load: &Load) -> bool {
        // With healthy servers, a long batch of nested calls must not hold up new ones.
        let yields = priority == Priority::Normal
            && self.window.is_reduced()
            && !self.waiting(Priority::High).is_empty();
        !yields && self.window.has_room(priority, load)
    }

    fn waiting(&self, priority: Priority) -> &BTreeMap<Position, Waiter> {
        &self.waiting[priority as usize]
    }
}
