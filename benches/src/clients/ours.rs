//! This library, with its public API.

use std::time::{Duration, Instant};

use lock_runtime::{Lease, LockError, LockManager, LockManagerBuilder, LockRequest};

use super::{Client, HeldLock, Reply, TTL};

/// The same as in the other libraries.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// Longer than any test.
const MAX_WAIT: Duration = Duration::from_mins(10);

/// How a cycle uses its lock.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    Lease,
    Run,
    Background,
}

/// A lock manager.
#[derive(Debug)]
pub struct Ours {
    locks: LockManager,
    ttl: Duration,
    is_fenced: bool,
    way: Way,
}

impl Ours {
    pub(super) async fn connect(urls: &[String]) -> Self {
        Self::with(urls, TTL, |builder| builder.node_timeout(NODE_TIMEOUT)).await
    }

    /// Connects with other settings.
    pub async fn with(
        urls: &[String],
        ttl: Duration,
        settings: impl FnOnce(LockManagerBuilder) -> LockManagerBuilder,
    ) -> Self {
        let urls = urls.iter().map(String::as_str);
        let builder = urls.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
        let locks = settings(builder).build().expect("the settings are invalid");
        lock_tests::ready(&locks).await;
        Self {
            locks,
            ttl,
            is_fenced: false,
            way: Way::Lease,
        }
    }

    pub(super) fn fenced(self) -> Self {
        Self {
            is_fenced: true,
            ..self
        }
    }

    pub(super) fn with_way(self, way: Way) -> Self {
        Self { way, ..self }
    }

    fn request(&self, key: String) -> LockRequest {
        self.locks.lock(key).ttl(self.ttl).fenced(self.is_fenced)
    }
}

impl Client for Ours {
    fn acquire(&self, key: String) -> Reply<Option<HeldLock>> {
        let request = self.request(key);
        Box::pin(async move {
            match request.acquire().await {
                Ok(lease) => Ok(Some(held(lease))),
                Err(LockError::Busy { .. }) => Ok(None),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    fn run(&self, key: &str) -> Option<Reply<Instant>> {
        let request = match self.way {
            Way::Lease => return None,
            Way::Run => self.request(key.to_owned()),
            Way::Background => self.request(key.to_owned()).release_in_background(),
        };
        Some(Box::pin(async move {
            let acquired = request.run(|_| async { Instant::now() }).await;
            acquired.map_err(|error| error.to_string())
        }))
    }

    fn wait(&self, key: String) -> Reply<HeldLock> {
        let request = self.request(key).wait(MAX_WAIT);
        Box::pin(async move {
            let lease = request.acquire().await;
            lease.map(held).map_err(|error| error.to_string())
        })
    }
}

fn held(lease: Lease) -> HeldLock {
    HeldLock::new(|| async move { lease.release().await.map_err(|error| error.to_string()) })
}
