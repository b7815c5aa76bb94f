//! Tracks a lease's enclosing locks, and decides whether losing one of them cancels the lease's function.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, fence};

use super::{LeaseInner, current};
use crate::options::{Body, OnLost};
use crate::quorum::expiry::End;

/// Counts the points of no return passed in this process. It acts as a logical clock that shows whether a lock was
/// acquired before a given point.
static POINTS_PASSED: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, Default)]
pub(crate) struct Nesting {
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
}

impl Nesting {
    pub(super) fn capture() -> Self {
        Self {
            outer: current::innermost(),
            points_before: POINTS_PASSED.load(SeqCst),
            ..Self::default()
        }
    }

    pub(super) fn outer(&self) -> Option<&LeaseInner> {
        self.outer.as_deref()
    }

    pub(super) fn is_past_no_return(&self) -> bool {
        self.point.load(SeqCst) > 0
    }

    /// Whether the body is waiting for a nested function that may already have committed.
    pub(crate) fn awaits_commit(&self) -> bool {
        self.commits.load(SeqCst) > 0
    }
}

/// Iterates over the leases in the chain whose rows a transaction claims. Semaphores are left out, because the
/// holders of other permits run concurrently and must not displace the transaction's claim.
pub(crate) fn exclusive_chain(lease: &LeaseInner) -> impl Iterator<Item = &LeaseInner> {
    lease.chain().filter(|it| it.plan.lock.permits.is_none())
}

/// Iterates over the enclosing leases that come from later attributes on the same function.
fn stacked(lease: &LeaseInner) -> impl Iterator<Item = &LeaseInner> {
    let around = lease.chain().skip(1);
    around.take_while(|it| it.plan.body.is_attribute())
}

/// Records that the body is about to be polled. If that body is the user's code, it has now started under all of
/// the function's locks.
pub(crate) fn record_start(lease: &LeaseInner) {
    if lease.plan.body == Body::Code && !lease.nesting.has_started.load(SeqCst) {
        let around = lease.chain().skip(1);
        let around = around.take_while(|it| it.plan.body != Body::Code);
        for each in around.chain([lease]) {
            each.nesting.has_started.store(true, SeqCst);
        }
    }
}

/// Returns how `lock` ended, if its end must cancel the function of `lease`. `lock` is that lease or an enclosing
/// one.
pub(crate) fn stop_reason(lease: &LeaseInner, lock: &LeaseInner) -> Option<End> {
    if lock.plan.on_lost == OnLost::Continue && lock.nesting.has_started.load(SeqCst) {
        return None;
    }
    let end = lock.left().err()?;
    // Pairs with the fence in `begin_commit`: either the committing task sees the loss, or this task sees the
    // commit.
    fence(SeqCst);
    let was_held_at = |it: &LeaseInner| it.nesting.point.load(SeqCst) > lock.nesting.points_before;
    let is_protected =
        lease.nesting.forwards_outcome.load(SeqCst) || lease.chain().any(was_held_at);
    (!is_protected).then_some(end)
}

/// Records that the function has passed its point of no return. From now on, losing a lock that it already holds
/// does not cancel it.
pub(super) fn pass_point(lease: &LeaseInner) {
    let point = POINTS_PASSED.fetch_add(1, SeqCst) + 1;
    lease.nesting.point.store(point, SeqCst);
    protect_stacked(lease);
}

fn protect_stacked(lease: &LeaseInner) {
    for each in stacked(lease) {
        each.nesting.forwards_outcome.store(true, SeqCst);
    }
}

/// Tells the enclosing leases that a commit is starting.
///
/// # Errors
///
/// If an enclosing lease has ended and that must cancel the function, abandons the commit, and returns that lease
/// and how it ended. This needs `rolls_back`: work that cannot be rolled back must be recorded even after a loss,
/// because a retry would repeat it.
pub(crate) fn begin_commit(lease: &LeaseInner, rolls_back: bool) -> Result<(), (&LeaseInner, End)> {
    if lease.nesting.outer.is_none() {
        return Ok(());
    }
    protect_stacked(lease);
    let function = stacked(lease).last().unwrap_or(lease);
    function.nesting.is_committing.store(true, SeqCst);
    for each in function.chain().skip(1) {
        each.nesting.commits.fetch_add(1, SeqCst);
    }
    fence(SeqCst);
    if !rolls_back {
        return Ok(());
    }
    for lock in lease.chain().skip(1) {
        if let Some(end) = stop_reason(lease, lock) {
            end_commit(function);
            return Err((lock, end));
        }
    }
    Ok(())
}

/// Removes this function from the enclosing leases' counts of pending commits. Called when its lease is dropped or
/// its commit is abandoned.
pub(super) fn end_commit(lease: &LeaseInner) {
    if lease.nesting.outer.is_some() && lease.nesting.is_committing.swap(false, SeqCst) {
        for each in lease.chain().skip(1) {
            each.nesting.commits.fetch_sub(1, SeqCst);
        }
    }
}
