//! The transactions under one lock run one at a time.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// A transaction also claims the rows of its enclosing locks. Without turns, the transactions under one lock would displace each other.
#[derive(Debug)]
pub(crate) struct TransactionGate {
    /// Only the first caller of this queue waits for `free`.
    queue: Semaphore,
    /// Each caller that skips the queue has a clone.
    skipping: Arc<()>,
    free: Semaphore,
    taken: AtomicUsize,
}

/// It is no permit of tokio, because Clippy would then report `significant_drop_tightening` in each guarded function.
#[derive(Debug)]
pub(crate) struct TransactionSlot(Arc<TransactionGate>);

impl Default for TransactionGate {
    fn default() -> Self {
        Self {
            queue: Semaphore::new(1),
            skipping: Arc::default(),
            free: Semaphore::new(1),
            taken: AtomicUsize::new(0),
        }
    }
}

impl TransactionGate {
    pub(crate) async fn wait(self: &Arc<Self>, skips_queue: bool) -> TransactionSlot {
        let skipping = skips_queue.then(|| Arc::clone(&self.skipping));
        let _first = match skipping {
            None => self.queue.acquire().await.ok(),
            Some(_) => None,
        };
        // The semaphore is never closed.
        while let Ok(permit) = self.free.acquire().await {
            if skips_queue || Arc::strong_count(&self.skipping) == 1 {
                permit.forget();
                break;
            }
            // The other caller may not have reached the semaphore yet.
            drop(permit);
            yield_now().await;
        }
        self.taken.fetch_add(1, SeqCst);
        TransactionSlot(Arc::clone(self))
    }

    /// How many transactions have had their turn.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(SeqCst)
    }
}

impl Drop for TransactionSlot {
    fn drop(&mut self) {
        self.0.free.add_permits(1);
    }
}
