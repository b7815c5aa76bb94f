//! The state that a manager's `serve` calls share, so that they stop together.

use std::collections::HashMap;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::watch;

use crate::util::mutex::Locked;

#[derive(Debug, Default)]
pub(crate) struct Servers {
    /// The members own their group, so a `serve` that comes after the last of them starts a new one.
    group: Mutex<Weak<watch::Sender<Group>>>,
    next_id: AtomicU64,
}

#[derive(Debug, Default)]
struct Group {
    servers: HashMap<u64, Server>,
    is_stopping: bool,
    /// The failure that has stopped the group, if that was the cause.
    failure: Option<Failure>,
    /// The member whose server has caused `failure`.
    failed: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) drain_timeout: Duration,
    pub(crate) grace_period: Duration,
    pub(crate) is_running: bool,
}

/// A server's error or panic, in a form that every member can return.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) kind: io::ErrorKind,
    pub(crate) message: String,
}

impl Servers {
    pub(crate) fn join(&self, server: Server) -> Member {
        let mut current = self.group.locked();
        let group = current.upgrade().unwrap_or_default();
        *current = Arc::downgrade(&group);
        drop(current);

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        group.send_modify(|group| {
            group.servers.insert(id, server);
        });
        Member { id, group }
    }
}

/// One `serve` call. Dropping it leaves the group without stopping the other members.
pub(crate) struct Member {
    id: u64,
    group: Arc<watch::Sender<Group>>,
}

impl Member {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Server)) {
        self.group.send_modify(|group| {
            if let Some(server) = group.servers.get_mut(&self.id) {
                change(server);
            }
        });
    }

    /// Whether this member's own server is running.
    pub(crate) fn is_running(&self) -> bool {
        let group = self.group.borrow();
        group
            .servers
            .get(&self.id)
            .is_some_and(|server| server.is_running)
    }

    /// Returns the longest value of a limit among all members.
    pub(crate) fn longest(&self, limit: fn(&Server) -> Duration) -> Duration {
        let group = self.group.borrow();
        group.servers.values().map(limit).max().unwrap_or_default()
    }

    /// Tells all members to stop. Only the first call has an effect, and returns `true`.
    pub(crate) fn stop_all(&self, failure: Option<Failure>) -> bool {
        self.group.send_if_modified(|group| {
            if group.is_stopping {
                return false;
            }
            group.is_stopping = true;
            group.failed = failure.as_ref().map(|_| self.id);
            group.failure = failure;
            true
        })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.group.borrow().is_stopping
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.group.borrow().failure.clone()
    }

    /// Completes when the group begins to stop. The future does not keep the group alive.
    pub(crate) fn stopping(&self) -> impl Future<Output = ()> + use<> {
        let mut group = self.group.subscribe();
        async move {
            let is_gone = group.wait_for(|group| group.is_stopping).await.is_err();
            if is_gone {
                pending::<()>().await;
            }
        }
    }

    /// Waits for all servers to end, provided that they have been told to stop.
    pub(crate) async fn wait_for_servers(&self) {
        let is_over = |group: &Group| {
            !group.is_stopping || group.servers.values().all(|server| !server.is_running)
        };
        // This cannot fail, because `self` keeps the channel open.
        let _ = self.group.subscribe().wait_for(is_over).await;
    }

    /// If another member's failure has stopped the group, waits until that member has left.
    pub(crate) async fn wait_for_failed(&self) {
        let has_left = |group: &Group| {
            let other = group.failed.filter(|id| *id != self.id);
            other.is_none_or(|id| !group.servers.contains_key(&id))
        };
        let _ = self.group.subscribe().wait_for(has_left).await;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.group.send_modify(|group| {
            group.servers.remove(&self.id);
        });
    }
}
