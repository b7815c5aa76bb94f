//! The life of a manager: open, draining, stopped. It also counts what a shutdown has to wait for.

use std::pin::pin;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use tokio::sync::Notify;

const OPEN: u8 = 0;

/// Only running functions acquire locks.
const DRAINING: u8 = 1;

/// The functions that are still running are stopped.
const STOPPED: u8 = 2;

/// Where a call comes from. It decides when a shutdown refuses the call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// New work is refused when the shutdown begins.
    #[default]
    New,
    /// A function that the shutdown waits for is refused when the grace time is over.
    Running,
}

#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    state: AtomicU8,
    changed: Notify,
    /// Attempts and held locks.
    pub(crate) grants: WaitGroup,
    /// Releases that some node has not confirmed.
    pub(crate) releases: WaitGroup,
    releases_answered: AtomicUsize,
}

impl Lifecycle {
    pub(super) fn release_answered(&self) {
        self.releases_answered.fetch_add(1, Ordering::Relaxed);
    }

    /// How often a node has executed a release. A shutdown sees its progress in it.
    pub(super) fn releases_answered(&self) -> usize {
        self.releases_answered.load(Ordering::Relaxed)
    }

    pub(crate) fn drain(&self) {
        self.advance(DRAINING);
    }

    pub(crate) fn stop(&self) {
        self.advance(STOPPED);
    }

    fn advance(&self, state: u8) {
        self.state.fetch_max(state, Ordering::AcqRel);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.load(Ordering::Acquire) == OPEN
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.load(Ordering::Acquire) == STOPPED
    }

    /// Whether such a call may acquire a lock now.
    pub(crate) fn admits(&self, origin: Origin) -> bool {
        match origin {
            Origin::New => self.is_open(),
            Origin::Running => !self.is_stopped(),
        }
    }

    /// Returns when such a call may not acquire a lock any more.
    pub(crate) async fn refuses(&self, origin: Origin) {
        wait_until(&self.changed, || !self.admits(origin)).await;
    }
}

/// Counts things that are under way.
#[derive(Debug, Default)]
pub(crate) struct WaitGroup {
    count: AtomicUsize,
    empty: Notify,
}

impl WaitGroup {
    pub(crate) fn enter(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn leave(&self) {
        if self.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.empty.notify_waiters();
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns when nothing is under way.
    pub(crate) async fn empty(&self) {
        wait_until(&self.empty, || self.count() == 0).await;
    }
}

/// Waits until the condition holds. Each change of it has to be notified.
pub(crate) async fn wait_until(changed: &Notify, holds: impl Fn() -> bool) {
    loop {
        let mut notified = pin!(changed.notified());
        // Before the look at the condition. Otherwise a change between the two would be missed.
        notified.as_mut().enable();
        if holds() {
            return;
        }
        notified.await;
    }
}
