//! The data that an in-memory node stores.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::is_tombstone_of;
use crate::node::{
    Answer, Fence, ForceReleaseRequest, Holder, LockOwner, NodeError, Ownership, PauseChange,
    Record, RunList, RunsUpdate, StoredMark, StoredRecord, StoredResult, Text,
};
use crate::token::{FORCED, PAUSE};
use crate::util::time;

#[derive(Default)]
pub(super) struct State {
    pub(super) locks: Expiring<LockOwner>,
    pub(super) fences: Expiring<u64>,
    pub(super) records: Expiring<Arc<Record>>,
    pub(super) results: Expiring<StoredResult>,
    pub(super) marks: Expiring<StoredMark>,
}

impl State {
    pub(super) fn holder(&self, key: &Arc<str>) -> Option<Holder> {
        let (owner, expires) = self.locks.by_key.get(key)?;
        Some(Holder {
            owner: owner.clone(),
            remaining: Some(expires.saturating_duration_since(Instant::now())),
        })
    }

    pub(super) fn text(&self, key: &Arc<str>) -> Option<Text> {
        let (value, expires) = self.locks.by_key.get(key)?;
        Some(Text {
            bytes: value.0.to_vec(),
            remaining: expires.saturating_duration_since(Instant::now()),
        })
    }

    /// Whether the key has neither this owner's lock, nor its tombstone, nor a pause.
    pub(super) fn lacks_lock_of(&self, Ownership { key, token, .. }: &Ownership) -> bool {
        let owner = self.locks.get(key);
        !owner.is_some_and(|owner| {
            token.is(&owner.0) || is_tombstone_of(owner, token) || owner.is_pause()
        })
    }

    /// Replaces the lock's owner with a tombstone for at least the lock's remaining TTL. Returns the previous holder.
    pub(super) fn force_release(
        &mut self,
        request: &ForceReleaseRequest,
    ) -> Result<Option<Holder>, NodeError> {
        let before = self.holder(&request.key);
        let owner = before.as_ref().map(|holder| &holder.owner);
        let Some(owner) = owner.or(request.refused.as_ref()) else {
            return Ok(None);
        };
        let tombstone = if owner.was_forced() || owner.is_pause() {
            owner.clone()
        } else {
            LockOwner([FORCED, &owner.0].concat().into())
        };
        let remaining = before.as_ref().and_then(|holder| holder.remaining);
        let remaining = match remaining {
            Some(remaining) if request.refused.is_some() => remaining.max(request.keep),
            Some(remaining) => remaining,
            None => request.keep,
        };
        self.locks.set(&request.key, tombstone, remaining)?;
        Ok(before)
    }

    pub(super) fn pause(
        &mut self,
        key: &Arc<str>,
        change: PauseChange,
        time: Duration,
    ) -> Result<Option<Holder>, NodeError> {
        let is_paused = self.locks.get(key).is_some_and(LockOwner::is_pause);
        let left = self.holder(key).and_then(|it| it.remaining);
        let time = match (change, is_paused) {
            (PauseChange::Set, _) => time.max(left.unwrap_or_default()),
            (PauseChange::Shorten, true) => time.min(left.unwrap_or_default()),
            (PauseChange::Shorten, false) => return Ok(self.holder(key)),
        };
        self.locks.set(key, LockOwner(PAUSE.into()), time)?;
        Ok(self.holder(key))
    }

    pub(super) fn update_runs(
        &mut self,
        key: &Arc<str>,
        update: &RunsUpdate,
    ) -> Result<(), NodeError> {
        let stored = self.text(key);
        let mut list = stored
            .as_ref()
            .map_or_default(|it| RunList::read(&it.bytes));
        list.apply(update);

        let text = list.text();
        if text.is_empty() {
            return Ok(());
        }
        let ttl = update.ttl.max(stored.map_or_default(|it| it.remaining));
        self.locks.set(key, LockOwner(text.as_bytes().into()), ttl)
    }

    pub(super) fn record(&self, key: &Arc<str>) -> Option<StoredRecord> {
        let (record, expires) = self.records.by_key.get(key)?;
        Some(StoredRecord {
            record: Arc::clone(record),
            left: expires.saturating_duration_since(time::now()),
        })
    }

    /// Extends the TTL of the stored last-run record if the caller needs it for significantly longer.
    pub(super) fn extend_record(
        &mut self,
        key: &Arc<str>,
        stored: StoredRecord,
        ttl: Duration,
    ) -> Result<StoredRecord, NodeError> {
        let Some(longer) = stored.extended(ttl) else {
            return Ok(stored);
        };
        self.records.set(key, Arc::clone(&longer.record), ttl)?;
        Ok(longer)
    }

    /// Stores a last-run record unless the node has a later one. Returns whether the node now has this record.
    pub(super) fn store_record(
        &mut self,
        key: &Arc<str>,
        last_run: &StoredRecord,
    ) -> Result<bool, NodeError> {
        let StoredRecord { record, left } = last_run;
        match self.records.get(key) {
            Some(stored) if !record.replaces(stored) => Ok(stored == record),
            _ => {
                self.records.set(key, Arc::clone(record), *left)?;
                Ok(true)
            }
        }
    }

    pub(super) fn result(&self, key: &Arc<str>) -> Option<StoredResult> {
        let (result, expires) = self.results.by_key.get(key)?;
        Some(StoredResult {
            left: expires.saturating_duration_since(time::now()),
            is_chosen: false,
            keeps_lock: false,
            ..result.clone()
        })
    }

    /// Stores a result unless the node has a later one or, for a result that no majority has confirmed yet, has
    /// accepted a larger fencing token. Returns whether the node now has a result with this token.
    pub(super) fn store_result(
        &mut self,
        key: &Arc<str>,
        result: &StoredResult,
    ) -> Result<bool, NodeError> {
        let (token, left) = self
            .result(key)
            .map_or((0, Duration::ZERO), |stored| (stored.token, stored.left));
        let promised = self.fences.get(key).copied().unwrap_or(0);
        if token >= result.token || promised > result.token && !result.is_chosen {
            return Ok(token == result.token);
        }
        self.results
            .set(key, result.clone(), left.max(result.left))?;
        Ok(true)
    }

    pub(super) fn mark(&self, key: &Arc<str>) -> Option<StoredMark> {
        let (mark, expires) = self.marks.by_key.get(key)?;
        let left = expires.saturating_duration_since(time::now());
        Some(StoredMark { left, ..*mark })
    }

    /// Executes [`Action::Mark`](crate::node::Action::Mark). `is_ours` says whether the caller owns the lock.
    pub(super) fn store_mark(
        &mut self,
        key: &Arc<str>,
        mark: StoredMark,
        cleared: u64,
        is_ours: bool,
    ) -> Result<Answer, NodeError> {
        let conflicts = |other: &StoredMark| other.token != mark.token && other.token >= cleared;
        if let Some(other) = self.mark(key).filter(conflicts) {
            return Ok(Answer::Marked(other.age()));
        }
        if !is_ours || self.result(key).is_some_and(|result| !result.was_cleared()) {
            return Ok(Answer::NotOurs);
        }
        self.marks.set(key, mark, mark.ttl)?;
        Ok(Answer::granted(0))
    }

    pub(super) fn unmark(&mut self, key: &Arc<str>, tokens: &RangeInclusive<u64>) -> Answer {
        if self
            .mark(key)
            .is_some_and(|mark| tokens.contains(&mark.token))
        {
            self.marks.remove(key);
        }
        Answer::Free
    }

    /// Stores a fencing token if it is larger than the current one. Returns the previous token, or 0 if there was none
    /// or `fence` is `None`.
    pub(super) fn store_fence(
        &mut self,
        key: &Arc<str>,
        fence: Option<&Fence>,
    ) -> Result<u64, NodeError> {
        let Some(fence) = fence else { return Ok(0) };
        let stored = self.fences.get(key).copied().unwrap_or(0);
        if fence.token > stored {
            self.fences.set(key, fence.token, fence.ttl)?;
        }
        Ok(stored)
    }
}

/// A map whose entries expire. The index by expiry time lets `expire` remove even keys that are never accessed again.
pub(super) struct Expiring<V> {
    pub(super) by_key: HashMap<Arc<str>, (V, Instant)>,
    by_expiry: BTreeSet<(Instant, Arc<str>)>,
}

impl<V> Default for Expiring<V> {
    fn default() -> Self {
        Self {
            by_key: HashMap::new(),
            by_expiry: BTreeSet::new(),
        }
    }
}

impl<V> Expiring<V> {
    pub(super) fn get(&self, key: &Arc<str>) -> Option<&V> {
        self.by_key.get(key).map(|(value, _)| value)
    }

    pub(super) fn set(&mut self, key: &Arc<str>, value: V, ttl: Duration) -> Result<(), NodeError> {
        let expires = time::now()
            .checked_add(ttl)
            .ok_or_else(|| NodeError::unusable("TTL out of range"))?;
        self.remove(key);
        self.by_expiry.insert((expires, Arc::clone(key)));
        self.by_key.insert(Arc::clone(key), (value, expires));
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &Arc<str>) {
        if let Some((_, expires)) = self.by_key.remove(key) {
            self.by_expiry.remove(&(expires, Arc::clone(key)));
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        while self.by_expiry.first().is_some_and(|(at, _)| *at <= now) {
            if let Some((_, key)) = self.by_expiry.pop_first() {
                self.by_key.remove(&key);
            }
        }
    }
}
