//! A manager's cache of [rerun requests](crate::quorum::reruns). All of its jobs share one periodic query to the nodes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::select;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::key::LockKey;
use crate::quorum::Quorum;
use crate::quorum::reruns::Reruns;
use crate::util::mutex::Locked;

/// How often the manager reads the rerun requests. Each read costs two Redis commands per node.
const REFRESH_INTERVAL: Duration = Duration::from_secs(25);

/// Signals that this process has changed the rerun requests. No other process can change in-memory nodes, so their
/// managers wait for this signal instead of polling, which lets a test skip a year almost instantly.
pub(crate) static RERUNS_CHANGED: LazyLock<watch::Sender<()>> =
    LazyLock::new(watch::Sender::default);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) id: u32,
    /// When the rerun was requested, by this process's wall clock.
    pub(crate) requested_at: SystemTime,
}

#[derive(Debug, Default)]
pub(crate) struct KnownReruns {
    requests: watch::Sender<BTreeMap<LockKey, Request>>,
    last_refresh: Mutex<Option<Instant>>,
}

impl KnownReruns {
    pub(crate) fn of(&self, key: &LockKey) -> Option<Request> {
        self.requests.borrow().get(key).copied()
    }

    /// Replaces the cached requests. A request that is already known keeps its original timestamp, so that its job's
    /// window does not move.
    pub(crate) fn update(&self, quorum: &Quorum, reruns: Reruns) {
        let now = quorum.context.wall_clock.now();
        self.requests.send_if_modified(|known| {
            let requests = reruns.into_iter().map(|(key, rerun)| {
                let id = rerun.id;
                let requested_at = now.checked_sub(rerun.age).unwrap_or(now);
                let same = known.get(&key).copied().filter(|known| known.id == id);
                (key, same.unwrap_or(Request { id, requested_at }))
            });
            let requests = requests.collect();
            std::mem::replace(known, requests) != *known
        });
    }

    /// Waits until the job has a rerun request whose ID differs from `seen`.
    pub(crate) async fn until_requested(
        self: &Arc<Self>,
        quorum: &Arc<Quorum>,
        key: &LockKey,
        seen: Option<u32>,
    ) {
        let is_new = || self.of(key).is_some_and(|request| Some(request.id) != seen);
        if quorum.context.runtime.follows_caller {
            let mut changes = RERUNS_CHANGED.subscribe();
            self.refresh(quorum, key).await;
            while !is_new() && changes.changed().await.is_ok() {
                self.refresh(quorum, key).await;
            }
            return;
        }
        let mut updates = self.requests.subscribe();
        while !is_new() {
            let next_refresh = pin!(sleep(self.refresh_if_due(quorum, key)));
            select(pin!(updates.changed()), next_refresh).await;
        }
    }

    async fn refresh(&self, quorum: &Quorum, key: &LockKey) {
        quorum.startup.finished().await;
        if let Ok(reruns) = quorum.reruns(key).await {
            self.update(quorum, reruns);
        }
    }

    /// Starts a background refresh if one is due, and returns the time until the next one.
    fn refresh_if_due(self: &Arc<Self>, quorum: &Arc<Quorum>, key: &LockKey) -> Duration {
        let mut last = self.last_refresh.locked();
        let since = last.map_or(REFRESH_INTERVAL, |last| quorum.context.since(last));
        if since < REFRESH_INTERVAL {
            return REFRESH_INTERVAL.saturating_sub(since);
        }
        *last = Some(quorum.context.now());
        drop(last);
        // The task timestamps new requests.
        quorum.context.wall_clock.refresh();
        let known = Arc::clone(self);
        let task_quorum = Arc::clone(quorum);
        let key = key.clone();
        quorum
            .context
            .runtime
            .spawn(async move { known.refresh(&task_quorum, &key).await });
        REFRESH_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::{LockManager, memory};

    /// A reading from before a clock jump could place a request before the due time, so the job would ignore it.
    #[tokio::test]
    async fn the_users_clock_is_read_before_a_background_refresh() {
        let (sender, readings) = channel();
        let builder = LockManager::builder().node(memory()).wall_clock(move || {
            let _ = sender.send(());
            SystemTime::now()
        });
        let manager = builder.build().unwrap().inner;
        assert_eq!(readings.try_iter().count(), 0);
        manager.reruns.refresh_if_due(&manager.quorum, &"k".into());
        assert_eq!(readings.try_iter().count(), 1);
    }
}
