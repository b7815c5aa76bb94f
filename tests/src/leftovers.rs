//! Detects keys, tasks and connections that an operation leaks, however it ends.

use crate::fleet::{Fleet, ready};
use crate::wait::{DEADLINE, eventually, eventually_async};
use lock_runtime::{LockManager, LockManagerBuilder, NodeSpec, memory};
use std::time::Duration;
use tokio::runtime::Handle;

/// The TTL with which [`TestNodes::free`] acquires locks. It exceeds [`DEADLINE`], so waiting for a leaked key to
/// disappear times out before the key expires.
const TTL: Duration = Duration::from_mins(1);

/// The nodes that the managers of a test use: real servers, or nodes in this process.
#[derive(Debug)]
pub enum TestNodes {
    /// Real servers. Each manager has a connection to each of them.
    Servers(Fleet),
    /// Nodes in this process. Their tasks run on the runtime of the test.
    Embedded(Vec<NodeSpec>),
}

impl TestNodes {
    /// Starts five servers, and bootstraps them so that their votes count.
    pub async fn servers() -> Self {
        let fleet = Fleet::start(5);
        fleet.bootstrap().await;
        Self::Servers(fleet)
    }

    /// Creates five in-memory nodes.
    pub fn embedded() -> Self {
        Self::Embedded(std::iter::repeat_with(memory).take(5).collect())
    }

    /// Builds a manager for all nodes, and waits until it is ready.
    pub async fn manager(&self) -> LockManager {
        match self {
            Self::Servers(fleet) => {
                let locks = fleet.manager();
                ready(&locks).await;
                self.idle(&locks, 0).await;
                locks
            }
            Self::Embedded(nodes) => {
                let builder = nodes.iter().cloned();
                let builder =
                    builder.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
                builder
                    .build()
                    .expect("embedded nodes are a valid configuration")
            }
        }
    }

    /// Returns the total number of client connections across all servers.
    pub fn clients(&self) -> usize {
        match self {
            Self::Servers(fleet) => fleet
                .servers()
                .iter()
                .map(super::RedisServer::clients)
                .sum(),
            Self::Embedded(_) => 0,
        }
    }

    /// Returns the number of tasks on the test's runtime. A manager for real servers runs its tasks elsewhere.
    pub fn callers_tasks() -> usize {
        Handle::current().metrics().num_alive_tasks()
    }

    /// Waits until the manager has only the tasks that maintain its connections. `others` is the number of the test's
    /// own tasks, which share a runtime with embedded nodes.
    ///
    /// One task drives all connections, and each server has a reconnection task and a metrics task. The renewal task
    /// may also remain until the last lease would have been due for renewal.
    #[track_caller]
    pub fn idle(&self, locks: &LockManager, others: usize) -> impl Future<Output = ()> {
        let expected = match self {
            Self::Servers(fleet) => 1 + 2 * fleet.servers().len(),
            Self::Embedded(_) => others,
        };
        let locks = locks.clone();
        let idle = eventually(DEADLINE, "the manager has no task left", move || {
            let tasks = lock_runtime::__private::tasks(&locks);
            if (expected..=expected + 1).contains(&tasks) {
                Ok(())
            } else {
                Err(format!("{tasks} tasks instead of {expected}"))
            }
        });
        async move {
            idle.await;
            if let Self::Servers(fleet) = self {
                fleet.assert_no_waiters().await;
            }
        }
    }

    /// Waits until all locks are free: the servers have no such key, and `rival` can acquire each lock.
    pub async fn free(&self, rival: &LockManager, keys: &[&str]) {
        if let Self::Servers(fleet) = self {
            for key in keys {
                fleet.assert_no_keys(key).await;
            }
        }
        for key in keys {
            let what = format!("{key} is free");
            eventually_async(DEADLINE, &what, || async {
                let lease = rival.lock(*key).ttl(TTL).acquire().await?;
                lease.release().await.expect("the lock can be released");
                Ok::<_, lock_runtime::LockError>(())
            })
            .await;
        }
    }
}
