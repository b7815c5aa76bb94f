//! Tracks whether a manager is open, draining or stopped, and counts the work that a shutdown waits for.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use tokio::sync::Notify;

const OPEN: u8 = 0;

/// A shutdown has begun, and only functions that are already running may acquire locks.
const DRAINING: u8 = 1;

/// The grace period has ended: no call may acquire a lock, and running functions are cancelled.
const STOPPED: u8 = 2;

/// Where a call comes from, which determines when a shutdown rejects it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// New work, which is rejected as soon as the shutdown begins.
    #[default]
    New,
    /// Part of a running function that the shutdown waits for. It is rejected once the grace period ends.
    Running,
}

/// A call increments `grants` and then reads `state`, while a shutdown writes `state` and then reads `grants`. Both are
/// `SeqCst`, so that at least one side sees the other.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    state: AtomicU8,
    changed: Notify,
    /// Counts attempts, held locks, and writes that a shutdown waits for in the same way.
    pub(crate) grants: WaitGroup,
    /// Counts the releases that are still waiting for a node's confirmation.
    pub(crate) releases: WaitGroup,
    /// Counts the runs of jobs whose end has not been logged, or not been written to the recent runs yet.
    pub(crate) unreported_runs: Arc<WaitGroup>,
    /// How many functions the end of the grace period has cancelled, and no log line has reported yet.
    pub(crate) cut_off: AtomicUsize,
    executed_releases: AtomicUsize,
}

impl Lifecycle {
    pub(crate) fn count_executed_release(&self) {
        self.executed_releases.fetch_add(1, Ordering::Relaxed);
    }

    /// The total number of releases that nodes have executed. A shutdown uses it to detect progress.
    pub(crate) fn executed_releases(&self) -> usize {
        self.executed_releases.load(Ordering::Relaxed)
    }

    pub(crate) fn drain(&self) {
        self.advance(DRAINING);
    }

    pub(crate) fn stop(&self) {
        self.advance(STOPPED);
    }

    fn advance(&self, state: u8) {
        self.state.fetch_max(state, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.load(Ordering::SeqCst) == OPEN
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.load(Ordering::SeqCst) == STOPPED
    }

    /// Whether a call from `origin` may acquire a lock now.
    pub(crate) fn accepts(&self, origin: Origin) -> bool {
        match origin {
            Origin::New => self.is_open(),
            Origin::Running => !self.is_stopped(),
        }
    }

    /// Waits until calls from `origin` may no longer acquire a lock.
    pub(crate) async fn wait_until_closed(&self, origin: Origin) {
        wait_until(&self.changed, || !self.accepts(origin)).await;
    }
}

/// Counts operations in progress, so that a task can wait for all of them to finish.
#[derive(Debug, Default)]
pub(crate) struct WaitGroup {
    count: AtomicUsize,
    empty: Notify,
}

/// Counts as an operation in progress until it is dropped.
pub(crate) type InProgress = DropGuard<Arc<WaitGroup>, fn(Arc<WaitGroup>)>;

impl WaitGroup {
    pub(crate) fn guard(self: &Arc<Self>) -> InProgress {
        self.enter();
        DropGuard::new(Arc::clone(self), |group| group.leave())
    }

    pub(crate) fn enter(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn leave(&self) {
        if self.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.empty.notify_waiters();
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until no operation is in progress.
    pub(crate) async fn wait(&self) {
        wait_until(&self.empty, || self.count() == 0).await;
    }
}

/// Waits until the condition holds. Code that makes it true must notify `changed`.
pub(crate) async fn wait_until(changed: &Notify, holds: impl Fn() -> bool) {
    loop {
        let mut notified = pin!(changed.notified());
        // Register before checking the condition, or a notification in between would be missed.
        notified.as_mut().enable();
        if holds() {
            return;
        }
        notified.await;
    }
}
