//! Defines how each kind of call checks whether its work is already done, and how it stores a success.
//!
//! | Call | Checks for | Stores a success as |
//! |---|---|---|
//! | Plain | Nothing | Nothing |
//! | Job | A last-run record on the nodes | A last-run record, written by the release |
//! | `remember` | A result on the nodes, then an in-doubt marker | A result on the nodes, written by the release |
//! | `remember` with `database` | A result on the nodes, then in the table | A result in the table |
//! | `transaction` | A record on the nodes, then in the table | A [commit](transaction) with its idempotency record |
//!
//! A transaction only has an idempotency record with `remember`, `cron` or `tick`. `once_per` is `remember` with
//! `transaction`.

#![allow(
    clippy::missing_errors_doc,
    reason = "only generated code uses these types"
)]

#[cfg(feature = "remember")]
pub(crate) mod table;
pub(crate) mod transaction;

use std::sync::Arc;
use std::time::Duration;

use crate::context::replay_log::Reserialized;
use crate::database::limits::Limits;
use crate::error::LockError;
use crate::key::LockKey;
use crate::lease::{LeaseInner, no_return};
use crate::manager::LockRequest;
use crate::node::{Content, Kind, StoredValue};
use crate::options::{LockOptions, Plan, Storage};
use crate::quorum::NotAcquired;
use crate::telemetry::{CALL_LINES, log_or_print};

const RETURNED_EARLY: &str = "an earlier call has passed its point of no return, and this one has returned Ok before its own";

/// A body's value as JSON, or the reason it cannot be stored.
pub(crate) type Json = Result<Vec<u8>, String>;

/// The storage step before the body, which checks whether the work is already done.
pub trait Outcome: Send + Sync {
    const STORAGE: Storage;

    /// A pair of the [`Store`] and the value lent to the body, such as a database session.
    type Open: Send;

    /// Identifies the call's pool, if it has one and its driver supports that.
    fn pool_address(&self) -> Option<usize> {
        None
    }

    /// Pings the call's database within `limits`. Succeeds immediately for a call without a database.
    fn probe(
        &self,
        limits: Limits<'_>,
        key: &LockKey,
    ) -> impl Future<Output = Result<(), LockError>> + Send;

    /// Checks whether the work is already done, and prepares the store if it is not. The call already holds its lock.
    fn find(
        self,
        request: &LockRequest,
        lease: &LeaseInner,
    ) -> impl Future<Output = Result<Self::Open, NotRun>> + Send;
}

/// The storage step after the body, which saves a success or cleans up after a failure.
pub trait Store: Send + 'static {
    /// Whether storing is a database commit, which takes time and cannot be undone.
    const COMMITS: bool;

    /// Whether the body's work is rolled back unless it is stored.
    const ROLLS_BACK: bool = false;

    /// Stores the body's success. With `remember`, `json` is its serialized value.
    fn store(
        self,
        lease: &LeaseInner,
        json: Option<Json>,
    ) -> impl Future<Output = Result<Success, LockError>> + Send;

    /// Rolls back after the body has failed, if there is a transaction.
    fn undo(self, lease: &LeaseInner) -> impl Future<Output = ()> + Send;
}

/// The outcome of storing a body's success.
#[derive(Debug)]
#[cfg_attr(
    not(feature = "remember"),
    allow(dead_code, reason = "some are for results")
)]
pub enum Success {
    /// Nothing is stored yet. If there is a result or a job's last-run record to store, the release writes it to the
    /// nodes.
    ForNodes(Option<Content>),
    Committed,
    /// Another run stored this result in the table first.
    Superseded(Content),
    /// The database has not confirmed the result.
    Unconfirmed,
}

/// The `Outcome` and `Store` for a call without a database. The nodes check for a last-run record or stored result
/// during the acquisition, so only an in-doubt marker is left to look up.
#[derive(Debug)]
pub struct Nodes {
    /// The age of an earlier call's in-doubt marker.
    earlier_mark: Option<Duration>,
}

impl Nodes {
    /// The state before the search for a marker.
    pub const NEW: Self = Self { earlier_mark: None };
}

impl Outcome for Nodes {
    const STORAGE: Storage = Storage::Nodes;

    type Open = (Self, ());

    async fn probe(&self, _: Limits<'_>, _: &LockKey) -> Result<(), LockError> {
        Ok(())
    }

    async fn find(self, _: &LockRequest, lease: &LeaseInner) -> Result<Self::Open, NotRun> {
        // A function without a lease has no point of no return, so it is spared the round trip.
        if !lease.plan.can_write_mark() {
            return Ok((self, ()));
        }
        let check_lease = || lease.check_can_start();
        let marks = no_return::earlier_marks(lease).map_err(NotRun::Error)?;
        let earlier_mark = Box::pin(async move { marks.read_age(&check_lease).await }).await;
        let earlier_mark = earlier_mark.map_err(NotRun::Error)?;
        Ok((Self { earlier_mark }, ()))
    }
}

impl Store for Nodes {
    const COMMITS: bool = false;

    async fn store(self, lease: &LeaseInner, json: Option<Json>) -> Result<Success, LockError> {
        if let Some(age) = self.earlier_mark
            && !lease.no_return.knows_of_earlier_mark()
        {
            no_return::report_doubt(lease, RETURNED_EARLY);
            let key = lease.key().clone();
            return Err(LockError::InDoubt { key, age });
        }
        log_missing_value(lease, json.as_ref());
        Ok(Success::ForNodes(json.map(|json| Content {
            kind: json.as_ref().map_or(Kind::NoValue, |_| Kind::Value),
            request_hash: lease.plan.request_hash().map(Box::from),
            payload: json.unwrap_or_else(String::into_bytes).into(),
        })))
    }

    async fn undo(self, _: &LeaseInner) {}
}

fn log_missing_value(lease: &LeaseInner, json: Option<&Json>) {
    let name = lease.name();
    if let Some(Err(reason)) = json
        && let Some(left_out) = CALL_LINES.may_log(name, "no value")
    {
        log_or_print!(error, name, reason, left_out, "result not stored");
    }
}

/// Why a body does not run.
#[derive(Debug)]
pub enum NotRun {
    Stored(Arc<Content>),
    /// The call ends with this error, which is `AlreadyDone` for a job that has already succeeded.
    Error(LockError),
}

impl NotRun {
    pub(super) fn new(not_acquired: NotAcquired, options: &LockOptions) -> Self {
        match not_acquired {
            NotAcquired::Done(StoredValue::Result(result)) => Self::Stored(result.content),
            other => {
                let mut error = other.into_error(&options.first_key());
                // An outage is reported for the user's lock, and not for the result key.
                if let LockError::NoQuorum { key, .. } = &mut error
                    && options.remember.is_some()
                    && *key == options.first_key()
                    && let Some(lock) = options.keys.iter().find(|it| *it != key)
                {
                    *key = lock.clone();
                }
                Self::Error(error)
            }
        }
    }
}

/// Decodes an earlier call's stored result. Calls with `remember` use a codec, and all others use `()`.
pub trait Replay: Sync {
    type Value;

    /// Returns how the JSON of a decline begins, if the function has `once_per` and its return type allows one.
    fn decline_prefix(&self) -> Option<&'static str> {
        None
    }

    fn read(
        &self,
        name: &'static str,
        key: LockKey,
        request_hash: Option<&[u8]>,
        content: &Content,
    ) -> Result<Self::Value, LockError>;

    /// Serializes a value that was read, for `assert_replays`.
    fn reserialize(&self, _: &Self::Value) -> Reserialized {
        Reserialized::default()
    }
}

/// Converts between a body's output and its stored result. A call uses the same value for this trait and for
/// [`Replay`].
pub trait Encode<T> {
    fn write(&self, _: &T, _: &LeaseInner) -> Option<Json> {
        None
    }

    fn output(&self, _: &Plan, _: &Content) -> Option<T> {
        None
    }
}

impl<T> Encode<T> for () {}

impl Replay for () {
    type Value = !;

    fn read(&self, _: &str, key: LockKey, _: Option<&[u8]>, _: &Content) -> Result<!, LockError> {
        Err(LockError::needs_remember(&key))
    }
}

/// The result of `Guard::begin`: whether to run the body or return a stored result.
#[derive(Debug)]
pub enum Begun<O, W> {
    /// The work is not done yet, so the body runs.
    Open(O),
    /// The call returns this stored value without running the body.
    Replayed(W),
}

/// The output of a body that has run.
#[derive(Debug)]
pub struct Ran<T> {
    pub(crate) output: T,
    /// Whether `output` came from this body. If not, it is another run's result, which was stored instead.
    pub(crate) is_fresh: bool,
}

impl<T> Ran<T> {
    /// Returns the output, regardless of which run produced it.
    pub fn output(ran: Result<Self, LockError>) -> Result<T, LockError> {
        Ok(ran?.output)
    }
}

impl<T, E> Ran<Result<T, E>> {
    /// Returns the output, after applying `on_replay` if the value came from another run.
    pub fn with_replay(
        ran: Result<Self, LockError>,
        on_replay: impl FnOnce(T) -> T,
    ) -> Result<Result<T, E>, LockError> {
        let Self { output, is_fresh } = ran?;
        Ok(output.map(|value| if is_fresh { value } else { on_replay(value) }))
    }
}
