//! Reports when locks of other processes may be free.
//!
//! A Redis server reports a change of a key once, to the connection that has asked for it (`CLIENT TRACKING`). So a
//! waiting caller asks again after each report. All reports of a connection arrive here.

use crate::util::mutex::Locked;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use redis::{PushKind, Value};
use tokio::sync::Notify;

/// The locks that callers of this process watch on one connection.
#[derive(Debug, Default)]
pub(crate) struct Watches(Mutex<BTreeMap<Arc<str>, Vec<Arc<Notify>>>>);

/// Reports changes of one lock until it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    key: Arc<str>,
    changed: Arc<Notify>,
    watches: Arc<Watches>,
}

impl Watches {
    /// Call this before the server is asked for the key. Otherwise a report could be missed.
    pub(crate) fn watch(self: &Arc<Self>, key: &Arc<str>) -> Watch {
        let changed = Arc::new(Notify::new());
        let mut keys = self.keys();
        let watching = keys.entry(Arc::clone(key)).or_default();
        watching.push(Arc::clone(&changed));
        drop(keys);
        Watch {
            key: Arc::clone(key),
            changed,
            watches: Arc::clone(self),
        }
    }

    /// Watches all permits of a lock, in their order.
    pub(crate) fn watch_permits(self: &Arc<Self>, keys: &[Arc<str>]) -> Vec<Watch> {
        let names = keys
            .iter()
            .take(2)
            .map(|key| super::redis::keys::watched(key));
        names.map(|name| self.watch(&name.into())).collect()
    }

    /// The lock has changed. Returns false if it is not watched.
    pub(crate) fn changed(&self, key: &str) -> bool {
        let key = super::redis::keys::watched(key);
        let watching = self.keys().get(key).cloned().unwrap_or_default();
        for changed in &watching {
            changed.notify_one();
        }
        !watching.is_empty()
    }

    /// Any lock may have changed, because reports were lost.
    pub(crate) fn all_changed(&self) {
        let all: Vec<_> = self.keys().values().flatten().cloned().collect();
        for changed in all {
            changed.notify_one();
        }
    }

    /// Reads a message that a server sends without a request.
    pub(super) fn read(&self, kind: &PushKind, data: &[Value]) {
        if *kind != PushKind::Invalidate {
            return;
        }
        match data {
            [Value::Array(keys)] => {
                for key in keys {
                    if let Value::BulkString(key) = key
                        && let Ok(key) = std::str::from_utf8(key)
                    {
                        self.changed(key);
                    }
                }
            }
            // The server was flushed.
            _ => self.all_changed(),
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys().is_empty()
    }

    fn keys(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Vec<Arc<Notify>>>> {
        self.0.locked()
    }
}

impl Watch {
    /// Waits for a change since the last call. Several changes may be reported as one.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut keys = self.watches.keys();
        if let Some(watching) = keys.get_mut(&self.key) {
            watching.retain(|other| !Arc::ptr_eq(other, &self.changed));
            if watching.is_empty() {
                keys.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn each_watch_is_woken_once_for_its_key() {
        let watches: Arc<Watches> = Arc::default();
        let key = Arc::from("k");
        let watching = [watches.watch(&key), watches.watch(&key)];
        let other = watches.watch(&Arc::from("other"));
        let text = |text: &str| Value::BulkString(text.into());
        let changed = |keys: &[Value]| {
            watches.read(&PushKind::Invalidate, &[Value::Array(keys.to_vec())]);
        };
        changed(&[text("unknown"), text("k")]);
        watches.read(&PushKind::Message, &[text("other"), text("")]);
        for watch in &watching {
            assert!(watch.changed().now_or_never().is_some());
            assert!(watch.changed().now_or_never().is_none(), "once");
        }
        assert!(other.changed().now_or_never().is_none());
        watches.read(&PushKind::Invalidate, &[Value::Nil]);
        assert!(
            other.changed().now_or_never().is_some(),
            "all keys are gone"
        );
        let [one, two] = watching;
        drop(one);
        assert!(watches.changed("k"));
        drop(two);
        assert!(!watches.changed("k"));
        drop(other);
        assert!(watches.is_empty());
    }
}
