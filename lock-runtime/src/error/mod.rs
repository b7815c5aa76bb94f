//! The error types for acquiring a lock, releasing it and configuring a manager.

mod cause;
mod config;
mod last_run;
mod message;
mod redact;
mod release;
mod status;
mod vote;

use std::sync::Arc;
use std::time::Duration;

use crate::key::LockKey;

use cause::NoQuorumCause;
pub(crate) use config::MAX_NODES;
pub use config::{AlreadyInstalled, ConfigError};
pub use last_run::LastRun;
pub(crate) use message::Redacted;
pub(crate) use redact::{panic_text, without_keys};
pub use release::ReleaseError;
pub(crate) use vote::Listed;
pub use vote::{NodeVote, Vote};

/// The reason a call could not acquire its lock, lost it, or could not commit.
///
/// After [`Lost`](Self::Lost), the body may have run **partly, completely or not at all**. Errors from a [point of no
/// return](crate::Lease::point_of_no_return) arise inside the body, and commit errors arise after it. Any other error
/// that a call produces itself means that its body did not start. However, a body can also propagate any variant from a
/// guarded function that it calls.
///
/// In every variant, `key` is the lock key without the prefix. If several keys were requested, it is the one that
/// failed, or the first for an error that concerns the whole call.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use lock_runtime::{LockError, LockManager};
/// # let locks = LockManager::in_memory();
/// let order = || locks.lock("order:1").ttl(Duration::from_secs(8));
/// let _held = order().acquire().await?;
/// let status = match order().acquire().await {
///     Ok(_) => 200,
///     Err(LockError::Busy { .. }) => 429,
///     Err(error) if error.is_outage() => 503,
///     Err(_) => 500,
/// };
/// assert_eq!(status, 429);
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub enum LockError {
    /// Another caller holds the lock.
    ///
    /// A waiting call that is no longer polled, as in a buffered stream whose consumer is busy, keeps its key busy for
    /// its own process. After a timeout, it can also delay calls for other keys. Spawn such calls, or drop them.
    #[non_exhaustive]
    Busy {
        /// The lock key.
        key: LockKey,
        /// How long the call waited.
        elapsed: Duration,
        /// The time until the lock expires, unless its holder renews it.
        retry_after: Duration,
        /// Whether the Redis key has no TTL, which means that another program wrote it.
        never_expires: bool,
        /// Whether an operator has [paused](crate::LockManager::pause) the lock. If so, `retry_after` is the rest of the pause.
        is_paused: bool,
        /// Whether a transaction has locked the row for one of the call's keys. If so, `retry_after` is only an
        /// estimate.
        is_in_database: bool,
        /// Each node's last response. Empty if this process holds the lock, because no node is contacted then.
        votes: Vec<NodeVote>,
    },

    /// The job has already succeeded in this period, or for this tick or a later one.
    ///
    /// The attribute returns this and [`NotDue`](Self::NotDue) only with `on_busy = error`.
    #[non_exhaustive]
    AlreadyDone {
        /// The lock key.
        key: LockKey,
        /// How long the call waited.
        elapsed: Duration,
        /// The last successful run.
        last_run: Box<LastRun>,
    },

    /// The job cannot start now, because its `catch_up` window has closed or [`repeat`](crate::LockManager::repeat) is
    /// backing off after a failure.
    #[non_exhaustive]
    NotDue {
        /// The lock key.
        key: LockKey,
        /// The time until the job can start.
        due_in: Duration,
    },

    /// Too few nodes were able to vote, the nodes are overloaded, or the lock was granted too late to use. This is an
    /// outage.
    #[non_exhaustive]
    NoQuorum {
        /// The lock key.
        key: LockKey,
        /// How long the call waited.
        elapsed: Duration,
        /// What failed, and why.
        reason: Arc<str>,
        /// Each node's last response.
        votes: Vec<NodeVote>,
        #[doc(hidden)]
        cause: NoQuorumCause,
    },

    /// The lock was lost, and the function was cancelled if it was running.
    ///
    /// This can also happen before the body starts, or between its end and its commit. Only an open transaction is
    /// rolled back; other side effects remain.
    #[non_exhaustive]
    Lost {
        /// The lock key.
        key: LockKey,
        /// How long the lock was held.
        elapsed: Duration,
        /// Why the lock was lost.
        reason: Arc<str>,
        /// The nodes' responses to the last renewal, if it failed.
        votes: Vec<NodeVote>,
    },

    /// This task already holds the lock, so waiting for it would deadlock. Locks are not reentrant.
    #[doc(alias("reentrant", "deadlock"))]
    #[non_exhaustive]
    AlreadyHeld {
        /// The lock key.
        key: LockKey,
        /// The name of the function that holds the lock.
        by: &'static str,
    },

    /// The key is not a valid [`LockKey`], or this call cannot use it, for example because it is reserved.
    #[non_exhaustive]
    InvalidKey {
        /// The rejected key.
        key: LockKey,
        /// Why it is invalid.
        reason: Arc<str>,
        /// Whether `repeat` skips the job, in which case `on_busy` handles the error.
        #[doc(hidden)]
        is_skipped: bool,
    },

    /// The TTL, another duration or the schedule is invalid, or conflicts with the call's other settings or with the
    /// manager's limits.
    #[non_exhaustive]
    InvalidTtl {
        /// The setting that the message names, as in `invalid ttl for …`: `ttl`, `schedule` or `hold_at_least`.
        setting: &'static str,
        /// The lock key.
        key: LockKey,
        /// Why it is invalid.
        reason: Arc<str>,
    },

    /// The tick is negative, is a timestamp in the future, or uses a different unit than the previous tick. Accepting
    /// it could block the job for a long time.
    ///
    /// A stored tick that is over 100 times larger than the new one counts as another unit, as after a switch from
    /// `SystemTime` to seconds. Switch back, because with a new key or a cleared record, finished work runs again.
    #[non_exhaustive]
    InvalidTick {
        /// The lock key.
        key: LockKey,
        /// Why it is invalid.
        reason: Arc<str>,
    },

    /// The call cannot work as written, for example `on_cancel = finish` outside a tokio runtime.
    #[non_exhaustive]
    InvalidCall {
        /// The lock key.
        key: LockKey,
        /// Why it is invalid.
        reason: Arc<str>,
    },

    /// The idempotency key was already used with other parameters (`once_per`) or a different `request`.
    ///
    /// Without `once_per`, an account's key in `idempotency_key` or first in `keys` causes this too, because all of its
    /// payments then share one result.
    #[non_exhaustive]
    Conflict {
        /// The lock key.
        key: LockKey,
    },

    /// The nodes have no room to store a result for a new `remember` key. Other calls keep working.
    ///
    /// Raise `maxmemory`, shorten `remember`, or return smaller results. If the server is also a cache, give the locks
    /// their own, because a cache fills any limit, and `noeviction` would make it reject writes.
    #[non_exhaustive]
    NodesFull {
        /// The lock key.
        key: LockKey,
    },

    /// The key's last-run record or stored result cannot be read. The function may have succeeded before.
    #[non_exhaustive]
    Unreadable {
        /// The lock key.
        key: LockKey,
        /// What cannot be read, and what to do.
        reason: Arc<str>,
    },

    /// The manager is [shutting down](crate::LockManager::shutdown) and accepts no new calls. A job with `cron` or
    /// `tick` also returns this instead of `Ok` if its body has seen the shutdown, because that run must be repeated.
    #[non_exhaustive]
    ShuttingDown {
        /// The lock key.
        key: LockKey,
        /// How long the call waited.
        elapsed: Duration,
        #[doc(hidden)]
        has_started: bool,
    },

    /// The manager already holds or is waiting for 500,000 locks, or cannot renew any more in time. It keeps the locks
    /// that it holds. An axum handler also gets this error while 32 of its bodies run without a caller.
    ///
    /// Each key counts once, or twice while its request is in flight, and at that limit even a call with `wait` fails
    /// at once. Renewals are late once they are queued for a sixth of their `ttl`, and a call with `wait` then keeps
    /// retrying. Detecting that takes half a `ttl`, so a sudden burst can still lose locks.
    #[non_exhaustive]
    Overloaded {
        /// The lock key.
        key: LockKey,
        /// How long the call waited.
        elapsed: Duration,
        /// Which limit was reached.
        reason: Arc<str>,
    },

    /// No usable [`LockManager`](crate::LockManager) exists: none is installed and `LOCK_NODES` is unset or invalid, or
    /// the process forked after building it. Or the function needs Redis, but `LOCK_NODES` is [`none`](crate::NodeSpec).
    #[non_exhaustive]
    NotConfigured {
        /// What is missing.
        reason: Arc<str>,
    },

    /// An earlier call passed its [point of no return](crate::Lease::point_of_no_return) or ended its transaction
    /// early, and stored no result. Its work may or may not have been done.
    ///
    /// A body that finds that work done must also call `point_of_no_return` before it returns `Ok`. Otherwise its result
    /// does not replace the earlier call's marker, and each retry gets this error.
    #[non_exhaustive]
    InDoubt {
        /// The lock key.
        key: LockKey,
        /// How long ago the earlier call passed that point.
        age: Duration,
    },

    /// The database is unreachable or read-only. This is an outage.
    #[non_exhaustive]
    DatabaseDown {
        /// The lock key.
        key: LockKey,
        /// What failed, and what to do.
        reason: Arc<str>,
    },

    /// The transaction was rolled back, for example after a serialization failure. Nothing was committed, and a retry can succeed.
    #[non_exhaustive]
    RolledBack {
        /// The lock key.
        key: LockKey,
        /// What failed, and what to do.
        reason: Arc<str>,
    },

    /// Nothing was committed, and a retry will also fail, for example because the table is missing or the result cannot
    /// be stored.
    #[non_exhaustive]
    TransactionRefused {
        /// The lock key.
        key: LockKey,
        /// What failed, and what to do.
        reason: Arc<str>,
    },

    /// The commit got no response, so it may have succeeded. A retry is safe with `once_per`, `remember`, `cron` or
    /// `tick`.
    ///
    /// A function also gets this error if it loses its lock while a nested function is committing.
    ///
    /// PostgreSQL runs deferred constraints and triggers during the commit. If they outlast its timeout, the library
    /// closes the connection and the server aborts them. With `SeaORM` or before PostgreSQL 14, the commit finishes
    /// instead. `SET CONSTRAINTS ALL IMMEDIATE` runs them in the body, where they count towards `max_hold` and
    /// `statement_timeout`.
    #[non_exhaustive]
    CommitUnknown {
        /// The lock key.
        key: LockKey,
        /// What failed, and what to do.
        reason: Arc<str>,
    },
}

impl LockError {
    /// Returns whether another caller holds the lock. Typical responses are to wait, skip the work or return HTTP 429.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Busy { .. })
    }

    /// Returns whether the job has already succeeded for this due time, period or tick, so there is nothing to do.
    #[must_use]
    pub fn is_already_done(&self) -> bool {
        matches!(self, Self::AlreadyDone { .. })
    }

    /// Returns whether the job cannot start now, so there is nothing to do.
    #[must_use]
    pub fn is_not_due(&self) -> bool {
        matches!(self, Self::NotDue { .. })
    }

    /// Returns whether the attribute's `on_busy` handles this error.
    #[doc(hidden)]
    #[must_use]
    pub fn is_for_on_busy(&self) -> bool {
        self.is_busy()
            || self.is_already_done()
            || self.is_not_due()
            || matches!(
                self,
                Self::InvalidKey {
                    is_skipped: true,
                    ..
                }
            )
    }

    /// Creates an `InvalidKey` error that `on_busy` handles, so that a `?` in the closure passed to `repeat` does not
    /// skip the remaining jobs.
    pub(crate) fn skipped_key(key: &LockKey, reason: &str) -> Self {
        Self::InvalidKey {
            key: key.clone(),
            reason: format!("{reason} (`repeat` skips this job)").into(),
            is_skipped: true,
        }
    }

    /// Returns whether too few nodes responded or the database is down. Return HTTP 503 and check the servers.
    ///
    /// [`ShuttingDown`](Self::ShuttingDown) is not an outage, although it also maps to 503.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::NoQuorum { .. } | Self::DatabaseDown { .. })
    }

    /// Returns the lock key, if the error has one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.lock().map(LockKey::as_str)
    }

    fn lock(&self) -> Option<&LockKey> {
        match self {
            Self::Busy { key, .. }
            | Self::AlreadyDone { key, .. }
            | Self::NotDue { key, .. }
            | Self::NoQuorum { key, .. }
            | Self::Lost { key, .. }
            | Self::AlreadyHeld { key, .. }
            | Self::InvalidKey { key, .. }
            | Self::InvalidTtl { key, .. }
            | Self::InvalidTick { key, .. }
            | Self::Conflict { key }
            | Self::NodesFull { key }
            | Self::InvalidCall { key, .. }
            | Self::Unreadable { key, .. }
            | Self::Overloaded { key, .. }
            | Self::InDoubt { key, .. }
            | Self::DatabaseDown { key, .. }
            | Self::RolledBack { key, .. }
            | Self::TransactionRefused { key, .. }
            | Self::CommitUnknown { key, .. }
            | Self::ShuttingDown { key, .. } => Some(key),
            Self::NotConfigured { .. } => None,
        }
    }

    /// Returns how long the call waited or held the lock, or zero for a variant without an `elapsed` field.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        match self {
            Self::Busy { elapsed, .. }
            | Self::AlreadyDone { elapsed, .. }
            | Self::NoQuorum { elapsed, .. }
            | Self::Lost { elapsed, .. }
            | Self::Overloaded { elapsed, .. }
            | Self::ShuttingDown { elapsed, .. } => *elapsed,
            _ => Duration::ZERO,
        }
    }

    /// For a busy lock, returns the time until it expires unless its holder renews it.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { retry_after, .. } => Some(*retry_after),
            _ => None,
        }
    }

    /// Returns each node's last response, or an empty slice if the error has none.
    #[must_use]
    pub fn votes(&self) -> &[NodeVote] {
        match self {
            Self::Busy { votes, .. } | Self::NoQuorum { votes, .. } | Self::Lost { votes, .. } => {
                votes
            }
            _ => &[],
        }
    }

    pub(crate) fn busy(key: &LockKey, retry_after: Duration, votes: Vec<NodeVote>) -> Self {
        Self::Busy {
            key: key.clone(),
            elapsed: Duration::ZERO,
            retry_after,
            never_expires: false,
            is_paused: false,
            is_in_database: false,
            votes,
        }
    }

    pub(crate) fn paused_if(mut self, has_pause: bool) -> Self {
        if let Self::Busy { is_paused, .. } = &mut self {
            *is_paused = has_pause;
        }
        self
    }

    pub(crate) fn already_done(key: &LockKey, last_run: LastRun) -> Self {
        Self::AlreadyDone {
            key: key.clone(),
            elapsed: Duration::ZERO,
            last_run: Box::new(last_run),
        }
    }

    pub(crate) fn no_quorum(
        key: &LockKey,
        reason: impl Into<Arc<str>>,
        votes: Vec<NodeVote>,
    ) -> Self {
        NoQuorumCause::Other.error(key, reason, votes)
    }

    pub(crate) fn granted_late(key: &LockKey, taken: Duration, ttl: Duration) -> Self {
        let reason = format!(
            "granted only after {taken:.1?}, which is too late for a ttl of {ttl:.1?}; this process was stalled, or the ttl is too short"
        );
        NoQuorumCause::GrantedLate.error(key, reason, Vec::new())
    }

    pub(crate) fn was_granted_late(&self) -> bool {
        matches!(self, Self::NoQuorum { cause, .. } if *cause == NoQuorumCause::GrantedLate)
    }

    pub(crate) fn nodes_overloaded(key: &LockKey) -> Self {
        let reason = "the lock nodes are overloaded, so the attempt was not sent; retry later, or add Redis capacity";
        NoQuorumCause::Rejected.error(key, reason, Vec::new())
    }

    /// Whether admission control rejected the attempt, although the nodes are responding.
    pub(crate) fn was_rejected(&self) -> bool {
        matches!(self, Self::NoQuorum { cause, .. } if *cause == NoQuorumCause::Rejected)
    }

    pub(crate) fn needs_remember(key: &LockKey) -> Self {
        Self::invalid_call(
            key,
            "it has a stored result, which only a call with `remember` can return",
        )
    }

    pub(crate) fn invalid_call(key: &LockKey, reason: impl Into<Arc<str>>) -> Self {
        Self::InvalidCall {
            key: key.clone(),
            reason: reason.into(),
        }
    }

    pub(crate) fn no_manager(cause: impl std::fmt::Display) -> Self {
        Self::NotConfigured {
            reason: format!("no lock manager is installed: {cause}").into(),
        }
    }

    pub(crate) fn shutting_down(key: &LockKey) -> Self {
        Self::ShuttingDown {
            key: key.clone(),
            elapsed: Duration::ZERO,
            has_started: false,
        }
    }

    pub(crate) fn overloaded(key: &LockKey, reason: impl Into<Arc<str>>) -> Self {
        Self::Overloaded {
            key: key.clone(),
            elapsed: Duration::ZERO,
            reason: reason.into(),
        }
    }

    pub(crate) fn invalid_key(key: &LockKey, reason: &str) -> Self {
        Self::InvalidKey {
            key: key.clone(),
            reason: reason.into(),
            is_skipped: false,
        }
    }

    pub(crate) fn with_elapsed(mut self, time: Duration) -> Self {
        if let Self::Busy { elapsed, .. }
        | Self::AlreadyDone { elapsed, .. }
        | Self::NoQuorum { elapsed, .. }
        | Self::Overloaded { elapsed, .. }
        | Self::ShuttingDown { elapsed, .. } = &mut self
        {
            *elapsed = time;
        }
        self
    }
}
