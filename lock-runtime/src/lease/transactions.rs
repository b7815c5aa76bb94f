//! The state of a lease's own transaction, and the gate that serializes the transactions nested under it.

use std::sync::atomic::Ordering::{Acquire, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::Semaphore;
use tokio::task::yield_now;

use crate::util::mutex::Locked;

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    gate: OnceLock<Arc<TransactionGate>>,
    /// Lets this call run its transaction under an enclosing lock.
    slot: Mutex<Option<TransactionSlot>>,
    waits_for_database: AtomicBool,
}

impl Transactions {
    pub(crate) fn gate(&self) -> &Arc<TransactionGate> {
        self.gate.get_or_init(Arc::default)
    }

    /// Sets the slot that the lease keeps until its release, and returns the previous one.
    pub(crate) fn replace_slot(&self, slot: Option<TransactionSlot>) -> Option<TransactionSlot> {
        std::mem::replace(&mut self.slot.locked(), slot)
    }

    /// Records that the body cannot start, because claiming its rows has failed with an error that may be temporary, such
    /// as an outage, locked rows or a rejected tick.
    pub(crate) fn wait_for_database(&self) {
        self.waits_for_database.store(true, Release);
    }

    pub(crate) fn waits_for_database(&self) -> bool {
        self.waits_for_database.load(Acquire)
    }
}

/// Admits one transaction at a time. A transaction also claims the rows of its enclosing locks, so concurrent
/// transactions under one lock would displace each other's claims.
#[derive(Debug)]
pub(crate) struct TransactionGate {
    /// The FIFO queue of ordinary callers. Only the first of them waits for `slot`.
    queue: Semaphore,
    /// Counts the waiting callers that skip the queue, each of which holds a clone of this `Arc`.
    skipping: Arc<()>,
    slot: Semaphore,
    times_taken: AtomicUsize,
}

/// The right to run a transaction, which returns to the gate on drop. It does not wrap a tokio permit, because Clippy
/// would then report `significant_drop_tightening` in every guarded function.
#[derive(Debug)]
pub(crate) struct TransactionSlot(Arc<TransactionGate>);

impl Default for TransactionGate {
    fn default() -> Self {
        Self {
            queue: Semaphore::new(1),
            skipping: Arc::default(),
            slot: Semaphore::new(1),
            times_taken: AtomicUsize::new(0),
        }
    }
}

impl TransactionGate {
    /// Waits for the slot. A caller with `skips_queue` takes priority over those in the queue.
    pub(crate) async fn wait(self: &Arc<Self>, skips_queue: bool) -> TransactionSlot {
        let skipping = skips_queue.then(|| Arc::clone(&self.skipping));
        let _first = match skipping {
            None => self.queue.acquire().await.ok(),
            Some(_) => None,
        };
        // The semaphore is never closed.
        while let Ok(permit) = self.slot.acquire().await {
            if skips_queue || Arc::strong_count(&self.skipping) == 1 {
                permit.forget();
                break;
            }
            // Give way to a caller that skips the queue. Yield, because it may not have reached the semaphore yet.
            drop(permit);
            yield_now().await;
        }
        self.times_taken.fetch_add(1, SeqCst);
        TransactionSlot(Arc::clone(self))
    }

    /// Returns how many times the slot has been taken, which lets a waiter detect progress.
    pub(crate) fn times_taken(&self) -> usize {
        self.times_taken.load(SeqCst)
    }
}

impl Drop for TransactionSlot {
    fn drop(&mut self) {
        self.0.slot.add_permits(1);
    }
}
