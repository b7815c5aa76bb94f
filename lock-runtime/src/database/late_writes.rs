//! Limits the database writes that a manager retries in the background.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum total size of the writes.
const MAX_BYTES: usize = 16 << 20;

/// The minimum size counted for a write, which limits their number to 4,096.
const MIN_BYTES_PER_WRITE: usize = 4 << 10;

#[derive(Clone, Debug)]
pub(crate) struct LateWrites(Arc<Semaphore>);

impl LateWrites {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BYTES)))
    }

    /// Reserves room for a write. Returns `None` if there is not enough.
    pub(super) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = bytes.max(MIN_BYTES_PER_WRITE).try_into().ok()?;
        Arc::clone(&self.0).try_acquire_many_owned(bytes).ok()
    }
}
