//! A lease and the locks around it: which of them stop its function.

use std::iter::successors;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, fence};
use std::sync::{Arc, OnceLock};

use super::turns::TransactionGate;
use super::{LeaseInner, current};
use crate::options::{Body, OnLost};
use crate::quorum::expiry::End;

/// Counts the points of no return in this process. It shows which locks are older than a point.
static POINTS: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, Default)]
pub(super) struct Nesting {
    /// The lock of the function that has asked for this one.
    outer: Option<Arc<LeaseInner>>,
    points_before: u64,
    /// The number of its point of no return, or zero.
    point: AtomicU64,
    /// An attribute above this one is committing, or has passed its point of no return. So this lock only passes the outcome on.
    delivers: AtomicBool,
    /// The functions inside this one that have begun a commit, and have not returned.
    commits: AtomicUsize,
    /// It is counted in `commits` of the locks around it.
    is_committing: AtomicBool,
    gate: OnceLock<Arc<TransactionGate>>,
}

impl Nesting {
    pub(super) fn here() -> Self {
        Self {
            outer: current::innermost(),
            points_before: POINTS.load(SeqCst),
            ..Self::default()
        }
    }
}

impl LeaseInner {
    /// This lease, and then the locks around it.
    pub(crate) fn chain(&self) -> impl Iterator<Item = &Self> {
        successors(Some(self), |lease| lease.nesting.outer.as_deref())
    }

    /// The part of the chain whose rows a transaction claims. The holders of other permits run at the same time, and must not displace it.
    pub(crate) fn exclusive_chain(&self) -> impl Iterator<Item = &Self> {
        self.chain().filter(|lease| lease.options.permits.is_none())
    }

    /// The locks of the later attributes of its function.
    fn stacked(&self) -> impl Iterator<Item = &Self> {
        let around = self.chain().skip(1);
        around.take_while(|lease| lease.options.body != Body::Code)
    }

    /// How `lock` has ended, if that stops the function of this lease. `lock` is this lease, or one around it.
    pub(crate) fn is_stopped_by(&self, lock: &Self) -> Option<End> {
        if lock.options.on_lost == OnLost::Continue {
            return None;
        }
        let end = lock.left().err()?;
        // Together with the fence in `begin_commit`: the commit sees the loss, or the loss sees the commit.
        fence(SeqCst);
        let was_held_at =
            |lease: &Self| lease.nesting.point.load(SeqCst) > lock.nesting.points_before;
        let goes_on = self.nesting.delivers.load(SeqCst) || self.chain().any(was_held_at);
        (!goes_on).then_some(end)
    }

    /// Until its function returns, no lock that is held now stops it.
    pub(super) fn pass_point(&self) {
        let point = POINTS.fetch_add(1, SeqCst) + 1;
        self.nesting.point.store(point, SeqCst);
        self.deliver();
    }

    pub(crate) fn is_past_no_return(&self) -> bool {
        self.nesting.point.load(SeqCst) > 0
    }

    fn deliver(&self) {
        for lease in self.stacked() {
            lease.nesting.delivers.store(true, SeqCst);
        }
    }

    /// Tells the locks around it that a commit begins. Returns one of them if it has stopped the function before. Work that
    /// cannot be rolled back is stored even then, because a retry would repeat it.
    pub(crate) fn begin_commit(&self, rolls_back: bool) -> Option<(&Self, End)> {
        self.nesting.outer.as_ref()?;
        self.deliver();
        let function = self.stacked().last().unwrap_or(self);
        function.nesting.is_committing.store(true, SeqCst);
        for lease in function.chain().skip(1) {
            lease.nesting.commits.fetch_add(1, SeqCst);
        }
        fence(SeqCst);
        let mut around = self.chain().skip(1).filter(|_| rolls_back);
        let stopped = around.find_map(|lock| Some((lock, self.is_stopped_by(lock)?)));
        if stopped.is_some() {
            function.returned();
        }
        stopped
    }

    /// The caller of its function has the outcome, or is gone.
    pub(super) fn returned(&self) {
        if self.nesting.outer.is_some() && self.nesting.is_committing.swap(false, SeqCst) {
            for lease in self.chain().skip(1) {
                lease.nesting.commits.fetch_sub(1, SeqCst);
            }
        }
    }

    /// Whether its body waits for a function that may have committed.
    pub(crate) fn awaits_commit(&self) -> bool {
        self.nesting.commits.load(SeqCst) > 0
    }

    /// The turns of the transactions inside its function.
    pub(crate) fn gate(&self) -> &Arc<TransactionGate> {
        self.nesting.gate.get_or_init(Arc::default)
    }
}
