//! The settings of a call that has passed validation.

use std::time::Duration;

use super::{Body, OnCancel, OnLost, RedisUse, Role, Storage};
use crate::context::Origin;
use crate::key::{LockKey, PerKey};
use crate::registry::Registered;
use crate::schedule::{Schedule, Timetable};

/// The upper bound of [`LockSettings::database_timeout`], which also applies with `wait = forever`.
const MAX_DATABASE_TIMEOUT: Duration = Duration::from_hours(24);

#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) lock: LockSettings,
    pub(crate) work: Work,
    pub(crate) storage: Storage,
    pub(crate) role: Role,
    pub(crate) body: Body,
    pub(crate) on_lost: OnLost,
    pub(crate) on_cancel: OnCancel,
    pub(crate) registered: Option<&'static Registered>,
}

/// The settings of the lock itself, whatever runs under it.
#[derive(Clone, Debug)]
pub(crate) struct LockSettings {
    /// The name in logs and metrics.
    pub(crate) name: &'static str,
    /// Sorted, and never empty. All callers acquire keys in this order, which prevents deadlocks.
    pub(crate) keys: PerKey<LockKey>,
    /// The key that identifies the call in errors, and that has its stored result or last-run record.
    pub(crate) key: LockKey,
    pub(crate) ttl: Duration,
    /// How long to wait for the lock, or `None` to wait forever.
    pub(crate) wait: Option<Duration>,
    /// Zero if the lock ends with its call.
    pub(crate) hold_at_least: Duration,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) extend: bool,
    pub(crate) redis: RedisUse,
    pub(crate) fenced: bool,
    pub(crate) releases_in_background: bool,
    pub(crate) permits: Option<u16>,
    pub(crate) origin: Origin,
}

/// What runs under the lock.
#[derive(Clone, Debug)]
pub(crate) enum Work {
    /// A function that runs for every call.
    Plain,
    /// A function that succeeds once per due time, period or tick.
    Job(Box<Job>),
    /// A function with `remember` or `once_per`, whose retries get its stored result.
    Stored(Box<StoredWork>),
}

#[derive(Clone, Debug)]
pub(crate) struct Job {
    /// `None` until a `cron` job has found its due time in the `timetable`.
    pub(crate) schedule: Option<Schedule>,
    pub(crate) timetable: Option<Timetable>,
    pub(crate) has_placeholder: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredWork {
    /// How long the result is stored.
    pub(crate) ttl: Duration,
    pub(crate) request_hash: Option<Box<[u8]>>,
    pub(crate) is_once_per: bool,
    /// How the JSON of a decline begins, if the function can decline its request.
    pub(crate) decline_prefix: Option<&'static str>,
    /// Whether the body can access its lease, without which it cannot have a point of no return.
    pub(crate) has_lease: bool,
}

impl LockSettings {
    /// Returns how long a transaction may wait for its slot under an enclosing lock, and then again for its rows.
    pub(crate) fn database_timeout(&self) -> Duration {
        let wait = self.wait.unwrap_or(MAX_DATABASE_TIMEOUT);
        wait.saturating_add(self.ttl).min(MAX_DATABASE_TIMEOUT)
    }
}

impl Plan {
    fn job(&self) -> Option<&Job> {
        match &self.work {
            Work::Job(job) => Some(job),
            Work::Plain | Work::Stored(_) => None,
        }
    }

    pub(crate) fn is_job(&self) -> bool {
        self.job().is_some()
    }

    pub(crate) fn schedule(&self) -> Option<Schedule> {
        self.job()?.schedule
    }

    /// The period of a job with `every`.
    pub(crate) fn period(&self) -> Option<Duration> {
        self.schedule()?.period()
    }

    pub(crate) fn timetable(&self) -> Option<&Timetable> {
        self.job()?.timetable.as_ref()
    }

    /// Whether this is a job whose attribute has a placeholder in its key.
    pub(crate) fn has_placeholder(&self) -> bool {
        self.job().is_some_and(|job| job.has_placeholder)
    }

    pub(crate) fn stored(&self) -> Option<&StoredWork> {
        match &self.work {
            Work::Stored(stored) => Some(stored),
            Work::Plain | Work::Job(_) => None,
        }
    }

    pub(crate) fn is_once_per(&self) -> bool {
        self.stored().is_some_and(|it| it.is_once_per)
    }

    /// Returns how long a result is stored, or zero without `remember`.
    pub(crate) fn result_ttl(&self) -> Duration {
        self.stored().map_or(Duration::ZERO, |it| it.ttl)
    }

    pub(crate) fn request_hash(&self) -> Option<&[u8]> {
        self.stored()?.request_hash.as_deref()
    }

    pub(crate) fn decline_prefix(&self) -> Option<&'static str> {
        self.stored()?.decline_prefix
    }

    /// Whether the call has a stored result, and its body a lease with which it can pass a point of no return.
    pub(crate) fn can_write_mark(&self) -> bool {
        self.stored().is_some_and(|it| it.has_lease)
    }

    /// Returns the reason if these settings do not allow a point of no return.
    pub(crate) fn no_return_error(&self) -> Option<&'static str> {
        if self.stored().is_none() || self.on_cancel != OnCancel::Finish {
            Some("`point_of_no_return` needs `remember`, and does not work with `on_cancel = stop`")
        } else if self.lock.redis.is_optional() || self.lock.keys.len() > 1 {
            Some(
                "`point_of_no_return` does not work with `redis = optional` or several keys; use one key, and `database` without `transaction`",
            )
        } else {
            None
        }
    }

    pub(crate) fn has_transaction(&self) -> bool {
        self.storage == Storage::Transaction
    }

    /// Whether this attribute or an earlier one on the same function has `transaction`.
    pub(crate) fn covers_transaction(&self) -> bool {
        self.has_transaction() || self.body == Body::Transaction
    }

    /// Whether the call's rows stay locked from the claim to the commit. A payment that needs the nodes locks them too, so
    /// that it excludes those that run without the nodes.
    pub(crate) fn locks_rows(&self) -> bool {
        self.lock.redis.is_optional() || self.is_once_per()
    }
}
