//! Limits the total size of the stored results and surveys that a manager is reading. A *survey* asks the nodes which
//! permits of a semaphore are free (`survey.rs`).

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::context::Origin;

/// The maximum total size of the large results and semaphore surveys being read, per node and [`Origin`]. A 1 MB/s link
/// transfers this much in about the default `node_timeout`. A larger result takes the whole budget.
const MAX_BYTES: u32 = 256 * 1024;

/// Limits large reads, which could otherwise saturate the connections and make healthy nodes time out. Running
/// functions have their own budget, so they never queue behind new calls.
#[derive(Debug)]
pub(super) struct ReadBudget {
    new: Semaphore,
    running: Semaphore,
}

impl Default for ReadBudget {
    fn default() -> Self {
        Self {
            new: Semaphore::new(MAX_BYTES as usize),
            running: Semaphore::new(MAX_BYTES as usize),
        }
    }
}

impl ReadBudget {
    /// Waits for capacity to read a stored result or make a survey (`survey.rs`) of this size. Returns `None` if the
    /// manager has stopped.
    pub(super) async fn reserve_bytes(
        &self,
        origin: Origin,
        bytes: usize,
    ) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).map_or(MAX_BYTES, |bytes| bytes.min(MAX_BYTES));
        let budget = match origin {
            Origin::New => &self.new,
            Origin::Running => &self.running,
        };
        budget.acquire_many(bytes).await.ok()
    }

    pub(super) fn close(&self) {
        self.new.close();
        self.running.close();
    }
}
