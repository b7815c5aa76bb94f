//! The [requests for runs](crate::quorum::reruns) that a manager knows. All its jobs share one question to the nodes.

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

/// A question has two commands.
const ASKS_EVERY: Duration = Duration::from_secs(25);

/// Only this process can change nodes in memory. So their managers wait for this, and a test can skip a year in a moment.
pub(crate) static CHANGED_HERE: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) id: u32,
    /// By the clock of this process.
    pub(crate) asked: SystemTime,
}

#[derive(Debug, Default)]
pub(crate) struct KnownReruns {
    requests: watch::Sender<BTreeMap<LockKey, Request>>,
    last_question: Mutex<Option<Instant>>,
}

impl KnownReruns {
    pub(crate) fn of(&self, key: &LockKey) -> Option<Request> {
        self.requests.borrow().get(key).copied()
    }

    /// A request keeps its first time, so the window of its job does not move.
    pub(crate) fn update(&self, quorum: &Quorum, reruns: Reruns) {
        let now = quorum.wall_clock.now();
        self.requests.send_if_modified(|known| {
            let requests = reruns.into_iter().map(|(key, rerun)| {
                let (id, asked) = (rerun.id, now.checked_sub(rerun.age).unwrap_or(now));
                let same = known.get(&key).copied().filter(|known| known.id == id);
                (key, same.unwrap_or(Request { id, asked }))
            });
            let requests = requests.collect();
            std::mem::replace(known, requests) != *known
        });
    }

    /// Returns when the job has another request than this one.
    pub(crate) async fn until_requested(
        self: &Arc<Self>,
        quorum: &Arc<Quorum>,
        key: &LockKey,
        seen: Option<u32>,
    ) {
        let is_new = || self.of(key).is_some_and(|request| Some(request.id) != seen);
        if quorum.runtime.follows_caller {
            let mut changes = CHANGED_HERE.subscribe();
            self.ask(quorum, key).await;
            while !is_new() && changes.changed().await.is_ok() {
                self.ask(quorum, key).await;
            }
            return;
        }
        let mut updates = self.requests.subscribe();
        while !is_new() {
            let next_question = pin!(sleep(self.ask_if_due(quorum, key)));
            select(pin!(updates.changed()), next_question).await;
        }
    }

    async fn ask(&self, quorum: &Quorum, key: &LockKey) {
        quorum.startup.over().await;
        if let Ok(reruns) = quorum.reruns(key).await {
            self.update(quorum, reruns);
        }
    }

    /// Returns the time until the next question.
    fn ask_if_due(self: &Arc<Self>, quorum: &Arc<Quorum>, key: &LockKey) -> Duration {
        let mut last = self.last_question.locked();
        let since = last.map_or(ASKS_EVERY, |last| quorum.runtime.since(last));
        if since < ASKS_EVERY {
            return ASKS_EVERY.saturating_sub(since);
        }
        *last = Some(quorum.runtime.now());
        drop(last);
        let (known, work, key) = (Arc::clone(self), Arc::clone(quorum), key.clone());
        quorum
            .runtime
            .spawn(async move { known.ask(&work, &key).await });
        ASKS_EVERY
    }
}
