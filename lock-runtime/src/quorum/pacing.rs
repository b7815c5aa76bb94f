//! How many attempts, and how many bytes of results, a manager asks its nodes for at a time.

use tokio::sync::{Semaphore, SemaphorePermit};

use super::Origin;

const MAX_IN_FLIGHT: usize = 256;

/// The bytes of large results that each node is asked for at a time. A link with 1 MB/s carries them within the default
/// `node_timeout`. A larger result is read alone.
const MAX_BYTES: u32 = 256 * 1024;

/// Limits the attempts that run at a time. Otherwise they would fill the connections, and healthy nodes would look silent.
/// Work that has begun has places of its own, so it never waits behind new calls.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    new: Permits,
    running: Permits,
}

#[derive(Debug)]
struct Permits {
    attempts: Semaphore,
    bytes: Semaphore,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            attempts: Semaphore::new(MAX_IN_FLIGHT),
            bytes: Semaphore::new(MAX_BYTES as usize),
        }
    }
}

impl Pacing {
    /// Waits for the place of one attempt. `None`: the manager has stopped.
    pub(super) async fn attempt(&self, origin: Origin) -> Option<SemaphorePermit<'_>> {
        self.of(origin).attempts.acquire().await.ok()
    }

    /// Waits until the connections have room for a result of this size. `None`: the manager has stopped.
    pub(super) async fn result(&self, origin: Origin, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).map_or(MAX_BYTES, |bytes| bytes.min(MAX_BYTES));
        self.of(origin).bytes.acquire_many(bytes).await.ok()
    }

    pub(super) fn close(&self) {
        for permits in [&self.new, &self.running] {
            permits.attempts.close();
            permits.bytes.close();
        }
    }

    fn of(&self, origin: Origin) -> &Permits {
        match origin {
            Origin::New => &self.new,
            Origin::Running => &self.running,
        }
    }
}
