//! Tracks a lease's enclosing locks, and decides whether losing one of them cancels the lease's function.

use std::iter::successors;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, fence};
use std::sync::{Arc, OnceLock};

use super::transaction_gate::TransactionGate;
use super::{LeaseInner, current};
use crate::options::{Body, OnLost};
use crate::quorum::expiry::End;

/// Counts the points of no return passed in this process. It acts as a logical clock that shows whether a lock was
/// acquired before a given point.
static POINTS_PASSED: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, Default)]
pub(super) struct Nesting {
    /// The lease of the enclosing function, which requested this lock.
    outer: Option<Arc<LeaseInner>>,
    /// The value of `POINTS_PASSED` when this lock was acquired.
    points_before: u64,
    /// Whether the user's code has started under this lease. With `on_lost = continue`, that code may continue without
    /// its lock, but must not start without it after waiting for its database, its task or another attribute's lock.
    has_started: AtomicBool,
    /// The sequence number of this lease's point of no return, or zero if it has not been passed.
    point: AtomicU64,
    /// Whether an earlier (inner) attribute of the same function has started to commit or passed its point of no
    /// return. This call then only forwards the outcome, and a lost lock no longer cancels it.
    forwards_outcome: AtomicBool,
    /// The number of nested functions that have started to commit and have not yet returned.
    commits: AtomicUsize,
    /// Whether this function is counted in the `commits` of its enclosing leases.
    is_committing: AtomicBool,
    gate: OnceLock<Arc<TransactionGate>>,
}

impl Nesting {
    pub(super) fn capture() -> Self {
        Self {
            outer: current::innermost(),
            points_before: POINTS_PASSED.load(SeqCst),
            ..Self::default()
        }
    }
}

impl LeaseInner {
    /// Iterates over this lease and its enclosing leases, innermost first.
    pub(crate) fn chain(&self) -> impl Iterator<Item = &Self> {
        successors(Some(self), |lease| lease.nesting.outer.as_deref())
    }

    /// Iterates over the leases in the chain whose rows a transaction claims. Semaphores are left out, because the
    /// holders of other permits run concurrently and must not displace the transaction's claim.
    pub(crate) fn exclusive_chain(&self) -> impl Iterator<Item = &Self> {
        self.chain()
            .filter(|lease| lease.plan.lock.permits.is_none())
    }

    /// Iterates over the enclosing leases that come from later attributes on the same function.
    fn stacked(&self) -> impl Iterator<Item = &Self> {
        let around = self.chain().skip(1);
        around.take_while(|lease| lease.plan.body.is_attribute())
    }

    /// Records that the body is about to be polled. If that body is the user's code, it has now started under all of
    /// the function's locks.
    pub(crate) fn record_start(&self) {
        if self.plan.body == Body::Code && !self.nesting.has_started.load(SeqCst) {
            let around = self.chain().skip(1);
            let around = around.take_while(|lease| lease.plan.body != Body::Code);
            for lease in around.chain([self]) {
                lease.nesting.has_started.store(true, SeqCst);
            }
        }
    }

    /// Returns how `lock` ended, if its end must cancel this lease's function. `lock` is this lease or an enclosing
    /// one.
    pub(crate) fn stop_reason(&self, lock: &Self) -> Option<End> {
        if lock.plan.on_lost == OnLost::Continue && lock.nesting.has_started.load(SeqCst) {
            return None;
        }
        let end = lock.left().err()?;
        // Pairs with the fence in `begin_commit`: either the committing task sees the loss, or this task sees the
        // commit.
        fence(SeqCst);
        let was_held_at =
            |lease: &Self| lease.nesting.point.load(SeqCst) > lock.nesting.points_before;
        let is_protected =
            self.nesting.forwards_outcome.load(SeqCst) || self.chain().any(was_held_at);
        (!is_protected).then_some(end)
    }

    /// Records that the function has passed its point of no return. From now on, losing a lock that it already holds
    /// does not cancel it.
    pub(super) fn pass_point(&self) {
        let point = POINTS_PASSED.fetch_add(1, SeqCst) + 1;
        self.nesting.point.store(point, SeqCst);
        self.protect_stacked();
    }

    pub(crate) fn is_past_no_return(&self) -> bool {
        self.nesting.point.load(SeqCst) > 0
    }

    fn protect_stacked(&self) {
        for lease in self.stacked() {
            lease.nesting.forwards_outcome.store(true, SeqCst);
        }
    }

    /// Tells the enclosing leases that a commit is starting.
    ///
    /// # Errors
    ///
    /// If an enclosing lease has ended and that must cancel the function, abandons the commit, and returns that lease
    /// and how it ended. This needs `rolls_back`: work that cannot be rolled back must be recorded even after a loss,
    /// because a retry would repeat it.
    pub(crate) fn begin_commit(&self, rolls_back: bool) -> Result<(), (&Self, End)> {
        if self.nesting.outer.is_none() {
            return Ok(());
        }
        self.protect_stacked();
        let function = self.stacked().last().unwrap_or(self);
        function.nesting.is_committing.store(true, SeqCst);
        for lease in function.chain().skip(1) {
            lease.nesting.commits.fetch_add(1, SeqCst);
        }
        fence(SeqCst);
        if !rolls_back {
            return Ok(());
        }
        for lock in self.chain().skip(1) {
            if let Some(end) = self.stop_reason(lock) {
                function.end_commit();
                return Err((lock, end));
            }
        }
        Ok(())
    }

    /// Removes this function from the enclosing leases' counts of pending commits. Called when its lease is dropped or
    /// its commit is abandoned.
    pub(super) fn end_commit(&self) {
        if self.nesting.outer.is_some() && self.nesting.is_committing.swap(false, SeqCst) {
            for lease in self.chain().skip(1) {
                lease.nesting.commits.fetch_sub(1, SeqCst);
            }
        }
    }

    /// Whether this lease's body is waiting for a nested function that may already have committed.
    pub(crate) fn awaits_commit(&self) -> bool {
        self.nesting.commits.load(SeqCst) > 0
    }

    /// Returns the gate that serializes the transactions nested under this lease.
    pub(crate) fn gate(&self) -> &Arc<TransactionGate> {
        self.nesting.gate.get_or_init(Arc::default)
    }
}
