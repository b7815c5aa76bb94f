//! `distributed-lock-redis`. It reports a busy lock at once, even with a waiting time, so its caller must try again.

use std::sync::Arc;

use distributed_lock_core::prelude::*;
use distributed_lock_redis::RedisLockProvider;
use tokio::time::timeout;

use super::{Client, HeldLock, MAX_PAUSE, Reply, TIMEOUT, repeat};

/// By default, locks last 30 s and are renewed every 10 s.
#[derive(Clone)]
pub(super) struct DistributedLockRedis(Arc<RedisLockProvider>);

impl DistributedLockRedis {
    /// Tries again, because `build` sometimes never returns.
    pub(super) async fn connect(urls: &[String]) -> Self {
        for _ in 0..3 {
            let connecting = RedisLockProvider::builder().urls(urls).build();
            if let Ok(provider) = timeout(TIMEOUT, connecting).await {
                return Self(Arc::new(provider.expect("cannot connect to all nodes")));
            }
        }
        panic!("distributed-lock-redis does not connect");
    }
}

impl Client for DistributedLockRedis {
    fn acquire(&self, key: String) -> Reply<Option<HeldLock>> {
        let Self(provider) = self.clone();
        Box::pin(async move {
            let lock = provider.create_lock(&key);
            let handle = lock.try_acquire().await;
            let handle = handle.map_err(|error| error.to_string())?;
            Ok(handle.map(|handle| {
                HeldLock::new(|| async move {
                    handle.release().await.map_err(|error| error.to_string())
                })
            }))
        })
    }

    fn wait(&self, key: String) -> Reply<HeldLock> {
        let client = self.clone();
        repeat(move || client.acquire(key.clone()), MAX_PAUSE)
    }
}
