//! How a lock is acquired and held. One struct has all options, from the call to the release.

mod check;
mod default_ttl;
mod tick_unit;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::key::{LockKey, PerKey};
use crate::local_queue::HandoverNeeds;
use crate::node::{Lookup, ResultLookup};
use crate::quorum::{Origin, Schedule};

pub(crate) use tick_unit::check_unit;

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct LockOptions {
    /// The name in logs and metrics.
    pub(crate) name: &'static str,
    /// After [`checked`](Self::checked): sorted, and at least one. All callers take them in this order, so none waits
    /// in a circle.
    pub(crate) keys: PerKey<LockKey>,
    /// [`NO_TTL`] until it is set, or [chosen](Self::choose_ttl).
    pub(crate) ttl: Duration,
    /// How long to wait. `None`: forever.
    pub(crate) wait: Option<Duration>,
    pub(crate) hold_at_least: Duration,
    pub(crate) extend: bool,
    /// Boxed, because few calls have it, and each guarded future contains the options.
    pub(crate) max_hold: Option<Box<Duration>>,
    pub(crate) on_lost: OnLost,
    /// The function runs in a task of its own, so that it finishes if its caller is dropped.
    pub(crate) finishes: bool,
    pub(crate) storage: Storage,
    /// The transaction keeps its rows locked, so the call continues if the nodes grant nothing.
    pub(crate) redis_is_optional: bool,
    /// The body cannot reach its lease, so it has no point of no return.
    pub(crate) hides_lease: bool,
    pub(crate) body: Body,
    /// An earlier attribute of the same function has a schedule.
    pub(crate) is_around_job: bool,
    pub(crate) fenced: bool,
    /// The function returns when its release is queued.
    pub(crate) releases_in_background: bool,
    /// How many functions may run at a time. Zero: the number was out of range.
    pub(crate) permits: Option<u16>,
    /// An argument of the function has put a brace into the key.
    pub(crate) has_braces_from_data: bool,
    /// How often the job may succeed. `None`: it runs for each call.
    pub(crate) schedule: Option<Schedule>,
    /// The settings of `cron`, or why they are invalid. A call derives its `schedule` from them.
    pub(crate) cron: Option<Box<Result<Timetable, String>>>,
    pub(crate) origin: Origin,
    pub(crate) remember: Option<Box<Remembering>>,
}

/// Where a success is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Storage {
    #[default]
    Nodes,
    /// The result and the mark are in the table. The body has no connection.
    Table,
    /// The body runs in a transaction, which also writes the receipt.
    Transaction,
}

/// What runs under a lock. With several attributes on one function, the body of each later one is the earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Body {
    /// The code of the user.
    #[default]
    Code,
    Attributes,
    /// One of the attributes has `transaction`.
    Transaction,
}

/// The due times of a job. They are whole seconds. This is a trait, so that only one module needs the feature `cron`.
pub(crate) trait Calendar:
    fmt::Debug + fmt::Display + Send + Sync + std::panic::RefUnwindSafe
{
    /// The last due time that is not later than this time.
    fn last(&self, time: SystemTime) -> Option<SystemTime>;

    /// The first due time that is later than this time.
    fn next(&self, time: SystemTime) -> Option<SystemTime>;

    #[cfg(feature = "cron")]
    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String>;
}

/// The options of `cron`.
#[derive(Clone, Debug)]
pub(crate) struct Timetable {
    pub(crate) calendar: Arc<dyn Calendar>,
    pub(crate) catch_up: Duration,
}

/// The options of `remember`.
#[derive(Clone, Debug)]
pub(crate) struct Remembering {
    /// How long the nodes keep the result.
    pub(crate) life: Duration,
    /// The hash of the request, or why there is none.
    pub(crate) request_hash: Option<Result<Box<[u8]>, Arc<str>>>,
    /// The template of the key, with `*` for each placeholder.
    pub(crate) template: Option<&'static str>,
    /// Of several keys, the first as written.
    pub(crate) key: Option<LockKey>,
}

/// Stands for a TTL that was not set. An `Option` would need another value after the check, and a flag would enlarge each guarded future.
const NO_TTL: Duration = Duration::new(u64::MAX, 1);

/// The longest time for which a call waits for the database, even with `wait = forever`.
const MAX_PATIENCE: Duration = Duration::from_secs(24 * 3600);

/// The room for a fencing token on a node.
const TOKEN_BYTES: usize = 256;

/// What happens to a running closure if its lock is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnLost {
    /// The closure is cancelled at its next `.await`, and the call returns [`LockError::Lost`](crate::LockError::Lost).
    #[default]
    Cancel,
    /// The closure runs to completion, and the call returns its result. Another process may run concurrently, so check
    /// [`Lease::is_lost`](crate::Lease::is_lost).
    Continue,
}

impl LockOptions {
    pub(crate) fn new(keys: PerKey<LockKey>) -> Self {
        Self {
            name: "unnamed",
            keys,
            ttl: NO_TTL,
            wait: Some(Duration::ZERO),
            extend: true,
            ..Self::default()
        }
    }

    /// The key that has the result or the record. Errors and logs name it.
    pub(crate) fn first_key(&self) -> LockKey {
        let written = self.remember.as_ref().and_then(|it| it.key.as_ref());
        let first = written.or(self.keys.first());
        first.cloned().unwrap_or_else(|| "".into())
    }

    pub(crate) fn has_transaction(&self) -> bool {
        self.storage == Storage::Transaction
    }

    pub(crate) fn max_hold(&self) -> Option<Duration> {
        self.max_hold.as_deref().copied()
    }

    pub(crate) fn is_job(&self) -> bool {
        self.schedule.is_some() || self.cron.is_some()
    }

    pub(crate) fn timetable(&self) -> Option<&Timetable> {
        self.cron.as_deref()?.as_ref().ok()
    }

    /// Whether the nodes store a fencing token. A record, a result and a mark each have one.
    pub(crate) fn needs_token(&self) -> bool {
        let stores = match self.storage {
            Storage::Nodes => true,
            Storage::Table => false,
            Storage::Transaction => !self.hides_lease && self.refuses_mark().is_none(),
        };
        self.fenced || self.schedule.is_some() || self.remember.is_some() && stores
    }

    /// How long a transaction waits for its turn, and then for its rows.
    pub(crate) fn patience(&self) -> Duration {
        let wait = self.wait.unwrap_or(MAX_PATIENCE);
        wait.saturating_add(self.ttl).min(MAX_PATIENCE)
    }

    /// How long a result is stored.
    pub(crate) fn result_life(&self) -> Duration {
        self.remember.as_ref().map_or(Duration::ZERO, |it| it.life)
    }

    pub(crate) fn request_hash(&self) -> Option<&[u8]> {
        self.remember
            .as_ref()?
            .request_hash
            .as_ref()?
            .as_deref()
            .ok()
    }

    /// What the nodes look for before they grant the lock.
    pub(crate) fn lookup(&self) -> Option<Lookup> {
        if self.remember.is_some() {
            let room = match self.storage {
                // The attempt knows how much room the nodes need.
                Storage::Nodes => Some(0),
                _ => self.needs_token().then_some(TOKEN_BYTES),
            };
            return Some(Lookup::Result(ResultLookup::First { room }));
        }
        self.schedule.map(|schedule| Lookup::Job(schedule.job()))
    }

    /// What the nodes look for at one of its keys.
    pub(crate) fn lookup_at(&self, key: &LockKey) -> Option<Lookup> {
        self.lookup()
            .filter(|_| self.keys.len() == 1 || *key == self.first_key())
    }

    /// What it needs from this lock, if another caller hands it over.
    pub(crate) fn needs(&self, key: &LockKey) -> HandoverNeeds {
        HandoverNeeds {
            ttl: self.ttl,
            fenced: self.fenced,
            origin: self.origin,
            redis_is_optional: self.redis_is_optional,
            // The nodes have to look for a record.
            alone: self.keys.len() == 1 && self.lookup().is_none(),
            lookup: self.lookup_at(key),
        }
    }
}
