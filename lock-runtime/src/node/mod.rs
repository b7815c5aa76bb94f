//! The [`Node`] trait and its request and response types. [`quorum`](crate::quorum) depends on this trait, not on
//! Redis.

pub(crate) mod connect_error;
mod health;
mod lag;
mod memory;
pub(crate) mod redis;
mod reply;
mod request;
pub(crate) mod risks;
mod scanned;
mod stored;
pub(crate) mod watch;

use std::fmt;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::error::Vote;
use crate::util::time;

pub(crate) use crate::telemetry::Failure;
pub(crate) use crate::token::{LockOwner, Token};
pub(crate) use health::{Health, LATENCY_NOISE};
pub(crate) use lag::{Lag, ShardId};
pub(crate) use memory::MemoryNode;
pub(crate) use redis::admin::facts::{Diagnosis, ServerFound};
pub(crate) use redis::commands::server_error::{ServerError, ServerErrorKind};
/// The key naming rules. All kinds of node share them, so an in-memory test rejects the same keys as production.
pub(crate) use redis::keys::{
    MAX_PERMITS, OUTLINES, PREFIXES, PROBE, PermitKeys, RERUNS, RERUNS_LOCK, VOTES, is_alias,
    reserved, runs as runs_key,
};
pub(crate) use reply::{Receive, Relay, ReplyTo};
pub(crate) use request::{Action, Answer, Fence, NodeCommand, Ownership, Remaining, Scan};
pub(crate) use scanned::Scanned;
pub(crate) use stored::announcement::Announced;
pub(crate) use stored::record::{
    EARLY_DIVISOR, Job, MAX_AHEAD, Order, Record, RecordValidity, StoredRecord, TOKEN_LIMIT, latest,
};
pub(crate) use stored::result::{Content, Kind, LookupLimit, ResultLookup, StoredResult};
pub(crate) use stored::run_list::{Header, RunList, RunsUpdate};
pub(crate) use stored::runs::MAX_RUNS;
pub use stored::runs::{Run, RunOutcome};
pub(crate) use stored::{Lookup, StoredMark, StoredValue};
pub(crate) use watch::Watch;

/// The longest that calls wait for the first connections, counted from the start of the manager.
pub(crate) const FIRST_CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The future of a node's response. The caller applies the timeout with [`Deadline::limit`].
pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = Result<T, NodeError>> + Send + Sync>>;

/// One voting member of the quorum. Locks are safe only if every implementation upholds this contract:
///
/// - Every lock request is atomic on the node, and never changes another owner's lock. [`Action`] and [`Answer`]
///   specify each request, and [`MemoryNode`] is the reference implementation.
/// - A lock lasts for at least its TTL from the time it was requested, apart from clock drift.
/// - Fencing tokens, last-run records and stored results outlive the lock, each with its own TTL.
/// - A node that may have lost writes returns [`NodeError::Abstains`] until all locks it may have lost have expired.
/// - No method blocks, logs or runs user code, because the thread that renews locks calls these methods.
pub(crate) trait Node: Send + Sync + fmt::Debug {
    /// The node's name, as shown to operators. It never contains a password.
    fn name(&self) -> &Arc<str>;

    /// Sends a request without waiting. `reply` receives exactly one response or error by the request's deadline. A
    /// request that [counts late](NodeCommand::counts_late) instead [reports the timeout](ReplyTo::report_timeout), and
    /// can take until its [last deadline](NodeCommand::last_deadline) or until the connection closes. A renewal or
    /// release also [reports a missing lock](ReplyTo::report_missing_lock).
    ///
    /// Requests for one key on one connection execute in the order they were sent, so a release finds the lock that an
    /// earlier request took.
    ///
    /// An implementation must call [`NodeCommand::begin_send`] atomically with the step that fixes this order, and must
    /// not send the request if that call fails. Otherwise a request could take the lock after its release, or the
    /// release could skip this node.
    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo);

    /// The health of the server that stores `key`, as last observed. This sends no request.
    fn health(&self, _key: &str) -> Health {
        Health::Responsive(Duration::ZERO)
    }

    /// The shard that stores `key` with this prefix.
    fn shard(&self, _prefix: &str, _key: &str) -> ShardId {
        ShardId::default()
    }

    /// Whether the shard's server keeps up with its requests. This sends no request.
    fn lag(&self, _: ShardId) -> Lag {
        Lag::CaughtUp
    }

    /// The earliest missed deadline among the requests that the shard's server has yet to respond to.
    fn overdue_since(&self, _: ShardId) -> Option<Instant> {
        None
    }

    /// Waits for the node's connection attempts. If several servers fail, a refusal takes precedence.
    #[cfg(feature = "signal")]
    fn wait_connected(
        self: Arc<Self>,
        _: Deadline,
    ) -> BoxFuture<'static, Result<(), connect_error::ConnectError>> {
        Box::pin(ready(Ok(())))
    }

    /// Why the shard's server cannot vote right now, if that is known without sending a request.
    fn known_failure(&self, _: ShardId) -> Option<NodeError> {
        None
    }

    /// Registers a waiter and reads the lock's holder. Also subscribes to the next change if the node supports
    /// notifications.
    fn watch(
        self: Arc<Self>,
        key: Arc<str>,
        waiter: WaiterId,
        deadline: Deadline,
    ) -> Pending<Watched>;

    /// Reads which permits of a lock are taken, even if the node abstains. If `tracks` is set, also subscribes to their
    /// next change, provided that the node supports notifications.
    fn survey(
        self: Arc<Self>,
        _keys: Arc<[Arc<str>]>,
        _tracks: bool,
        _: Deadline,
    ) -> Pending<Survey> {
        Box::pin(ready(Err(NodeError::unusable("it has no permits"))))
    }

    /// Succeeds if the node responds and its vote counts. For a Cluster, this must hold for a majority of the slots.
    fn ping(self: Arc<Self>, deadline: Deadline) -> Pending<()>;

    /// Returns whether the node's vote counts. If the node was abstaining, this checks the server again.
    fn voting_state(self: Arc<Self>, deadline: Deadline) -> Pending<VotingState>;

    /// Lets a new node vote without waiting for the restart guard. Fails if the server has restarted since it reported
    /// `incarnation`.
    fn grant_vote(self: Arc<Self>, incarnation: Arc<str>, deadline: Deadline) -> Pending<()>;

    /// Reads the stored state of a lock without changing it, even if the node abstains.
    fn inspect(self: Arc<Self>, key: Arc<str>, deadline: Deadline) -> Pending<KeyState>;

    /// Reads only the holder of a lock.
    fn holder(self: Arc<Self>, key: Arc<str>, deadline: Deadline) -> Pending<Option<Holder>> {
        let state = self.inspect(key, deadline);
        Box::pin(async { Ok(state.await?.holder) })
    }

    /// Stores a string under one of the library's internal keys, even if the node abstains. [`get`](Self::get)
    /// reads it back.
    fn put(
        self: Arc<Self>,
        _key: Arc<str>,
        _value: Arc<[u8]>,
        _ttl: Duration,
        _: Deadline,
    ) -> Pending<()> {
        Box::pin(ready(Err(NodeError::unusable("it stores only locks"))))
    }

    /// Reads the string under one of the library's internal keys, even if the node abstains.
    fn get(self: Arc<Self>, _key: Arc<str>, _: Deadline) -> Pending<Option<Text>> {
        Box::pin(ready(Err(NodeError::unusable("it stores only locks"))))
    }

    /// Replaces the lock's owner with a tombstone, even if the node abstains. Returns the previous holder, if any. The
    /// tombstone stays for at least that holder's remaining time.
    fn force_release(self: Arc<Self>, request: Arc<ForceReleaseRequest>)
    -> Pending<Option<Holder>>;

    /// Changes the lock's [pause](crate::token::PAUSE), even if the node abstains. Returns the holder afterwards.
    fn pause(
        self: Arc<Self>,
        _key: Arc<str>,
        _: PauseChange,
        _time: Duration,
        _: Deadline,
    ) -> Pending<Option<Holder>> {
        Box::pin(ready(Err(NodeError::unusable("it cannot pause a lock"))))
    }

    /// Updates the recent runs under `key`, which [`get`](Self::get) reads back. `timeout` starts when the future is first
    /// polled.
    fn update_runs(
        self: Arc<Self>,
        _key: Arc<str>,
        _: &RunsUpdate,
        _timeout: Duration,
    ) -> Pending<()> {
        Box::pin(ready(Err(NodeError::unusable("it stores only locks"))))
    }

    /// Lists the keys that match the [`Scan`] and have a lock, a permit, a last-run record, a recent run or an in-doubt
    /// marker, without changing anything.
    fn scan(self: Arc<Self>, _: Arc<Scan>) -> BoxFuture<'static, Result<Scanned, NodeError>> {
        Box::pin(ready(Err(NodeError::unusable("it cannot list its keys"))))
    }

    /// Collects diagnostic information about each of the node's servers.
    fn diagnose(self: Arc<Self>, _: Deadline) -> BoxFuture<'static, Vec<Diagnosis>> {
        Box::pin(ready(vec![Diagnosis {
            name: Arc::clone(self.name()),
            found: ServerFound::Embedded,
        }]))
    }
}

/// The time limit for a node's response to one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    start: Instant,
    timeout: Duration,
}

impl Deadline {
    pub(crate) fn within(timeout: Duration) -> Self {
        let start = time::now();
        Self { start, timeout }
    }

    /// When the request was made.
    pub(crate) fn start(self) -> Instant {
        self.start
    }

    pub(crate) fn timeout(self) -> Duration {
        self.timeout
    }

    pub(crate) fn at(self) -> Instant {
        self.start.checked_add(self.timeout).unwrap_or(self.start)
    }

    /// Builds the timeout error for a node that missed this deadline.
    pub(crate) fn missed(self) -> NodeError {
        NodeError::silent(format!("no answer in {:.0?}", self.timeout))
    }

    pub(crate) async fn limit<T>(
        self,
        answer: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        let answer = timeout_at(self.at(), answer).await;
        answer.unwrap_or_else(|_| Err(self.missed()))
    }

    /// Like [`limit`](Self::limit), but for a read-only request, which is retried once if its connection breaks.
    pub(crate) async fn read<T>(self, request: impl Fn() -> Pending<T>) -> Result<T, NodeError> {
        match self.limit(request()).await {
            Err(NodeError::Disconnected(_)) => self.limit(request()).await,
            answer => answer,
        }
    }
}

/// The holder of a lock on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The holder's owner token.
    pub owner: LockOwner,
    /// The lock's remaining TTL on this node. `None` if the key has no TTL, which means that another program wrote it.
    pub remaining: Option<Duration>,
}

/// The string under one of the library's internal keys.
#[derive(Debug)]
pub(crate) struct Text {
    pub(crate) bytes: Vec<u8>,
    /// The key's remaining TTL, or zero if it has none.
    pub(crate) remaining: Duration,
}

/// What a node stores about a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyState {
    pub(crate) holder: Option<Holder>,
    /// The largest fencing token that was stored.
    pub(crate) fence: Option<u64>,
    /// The last successful run, if the lock is for a job.
    pub(crate) record: Option<StoredRecord>,
    pub(crate) result: Option<StoredResult>,
    pub(crate) mark: Option<StoredMark>,
    /// Whether the last-run record or stored result exists but cannot be parsed.
    pub(crate) is_unreadable: bool,
    /// If the node abstains, the time left until its vote counts.
    pub(crate) abstains: Option<Duration>,
}

/// An operator's request to take a lock away from its owner.
///
/// The owner may keep using the lock until it notices or its lease ends, so the lock cannot be freed immediately.
/// Instead, a [tombstone](crate::token::FORCED) that names the owner stays for the rest of the lease. The owner's next
/// renewal finds the tombstone and reports the lock as lost, and the owner's release then deletes the tombstone.
#[derive(Debug)]
pub(crate) struct ForceReleaseRequest {
    pub(crate) key: Arc<str>,
    /// The tombstone's TTL if the lock is free or has no TTL. If `refused` is set, this is also the minimum TTL.
    pub(crate) keep: Duration,
    /// An owner to write a tombstone for even where the lock is free, so that its next renewal cannot restore the lock.
    pub(crate) refused: Option<LockOwner>,
    pub(crate) deadline: Deadline,
}

/// An operator's change to the pause of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseChange {
    /// Replaces any holder with a pause that lasts for the given time, or for the rest of a longer lease or pause.
    Set,
    /// Lowers the TTL of a longer pause to the given time, and changes nothing else.
    Shorten,
}

/// Identifies a waiter. IDs sort by the start of the wait, so the oldest waiter has the smallest.
pub(crate) type WaiterId = Arc<str>;

/// A waiter's position among the processes that have registered on the node since the last release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// How many processes have waited longer, up to [`Self::LISTED`].
    pub(crate) ahead: u8,
    /// How much later this process began to wait than waiter number [`Self::FRONT`]. Zero if fewer than that many are
    /// ahead.
    pub(crate) lag: Duration,
}

impl Position {
    /// How many waiters a node lists. A key with more than that is *crowded*.
    pub(crate) const LISTED: u8 = 8;

    /// How many waiters of a crowded key react to each release.
    pub(crate) const FRONT: u8 = 2;
}

/// The response to [`Node::watch`]: the state of a lock that a caller is waiting for.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) holder: Option<Holder>,
    pub(crate) position: Position,
    /// The subscription to changes of the lock, or `None` if the node sends no notifications.
    pub(crate) watch: Option<Watch>,
}

/// The response to [`Node::survey`]: the state of a lock's permits on one node.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The remaining TTL of each permit's key: `None` if the permit is free, or [`Duration::MAX`] if its key has no
    /// TTL.
    pub(crate) taken: Vec<Option<Duration>>,
    /// `Ok` if the node's vote counts, or else the reason why it does not.
    pub(crate) vote: Result<(), NodeError>,
    /// The subscriptions to changes of the permits. Empty if notifications were not requested or are unavailable.
    pub(crate) watches: Vec<Watch>,
}

/// Whether a node's vote counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VotingState {
    Votes,
    /// The node recently started or was promoted, and may lack its last writes.
    Abstains {
        remaining: Duration,
        /// The incarnation to pass to [`Node::grant_vote`], if the node has no record of ever voting and so may be new.
        new: Option<Arc<str>>,
    },
}

/// Why a request to a node failed. The messages are shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeError {
    Failed(Failure, Arc<str>),
    /// An open connection broke. The server may have executed the request, and a new connection may work.
    Disconnected(Arc<str>),
    /// The server responded with an error.
    Server(Arc<ServerError>),
    /// The node restarted or was promoted, so its vote does not count until this much time has passed.
    Abstains(Duration),
}

impl NodeError {
    pub(crate) fn unreachable(reason: impl Into<Arc<str>>) -> Self {
        Self::Failed(Failure::Unreachable, reason.into())
    }

    pub(crate) fn silent(reason: impl Into<Arc<str>>) -> Self {
        Self::Failed(Failure::Silent, reason.into())
    }

    /// The node cannot serve the request, or its response is of no use. The metrics label this `refused`.
    pub(crate) fn unusable(reason: impl Into<Arc<str>>) -> Self {
        Self::Failed(Failure::Refused, reason.into())
    }

    pub(crate) fn not_asked(reason: impl Into<Arc<str>>) -> Self {
        Self::Failed(Failure::NotAsked, reason.into())
    }

    /// Returns the kind of error that the server responded with, or `None` for any other failure.
    pub(crate) fn server_error(&self) -> Option<&ServerErrorKind> {
        match self {
            Self::Server(error) => Some(&error.kind),
            Self::Failed(..) | Self::Disconnected(_) | Self::Abstains(_) => None,
        }
    }

    /// Converts the error into a phrase that can be embedded in a longer message.
    pub(crate) fn into_text(self) -> Arc<str> {
        match self {
            Self::Failed(_, reason) | Self::Disconnected(reason) => reason,
            Self::Server(error) => Arc::clone(&error.text),
            Self::Abstains(remaining) => format!("its vote counts in {remaining:.0?}").into(),
        }
    }
}

impl From<&NodeError> for Vote {
    fn from(error: &NodeError) -> Self {
        match error {
            NodeError::Failed(_, reason) | NodeError::Disconnected(reason) => {
                Self::Failed(Arc::clone(reason))
            }
            NodeError::Server(error) => Self::Failed(Arc::clone(&error.text)),
            NodeError::Abstains(remaining) => Self::Abstains(*remaining),
        }
    }
}

/// Test helpers that build and send requests.
#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    pub(crate) fn owner(key: &str) -> Arc<Ownership> {
        let token = crate::token::Tokens::default().fresh(None);
        Ownership::new(key.into(), token.expect("random"))
    }

    pub(crate) fn acquire(owner: &Arc<Ownership>, ttl: Duration) -> Arc<NodeCommand> {
        let (fence, lookup) = (None, None);
        let action = Action::Acquire { ttl, fence, lookup };
        NodeCommand::new(owner, action, Deadline::within(TIMEOUT))
    }

    pub(crate) fn renew(owner: &Arc<Ownership>, ttl: Duration, until: Instant) -> Arc<NodeCommand> {
        let fence = None;
        let action = Action::Renew { ttl, fence, until };
        NodeCommand::new(owner, action, Deadline::within(TIMEOUT))
    }

    pub(crate) fn release(owner: &Arc<Ownership>, keep: Option<Duration>) -> Arc<NodeCommand> {
        let action = Action::Release {
            keep,
            was_held: true,
            is_retry: false,
            record: None,
        };
        NodeCommand::new(owner, action, Deadline::within(TIMEOUT))
    }

    /// Like [`ask`], and also returns whether the node reported a missing lock.
    pub(crate) async fn ask_if_missing(
        node: &dyn Node,
        request: &Arc<NodeCommand>,
    ) -> (Result<Answer, NodeError>, bool) {
        #[derive(Default)]
        struct Flag(std::sync::OnceLock<()>);

        impl Receive for Flag {
            fn receive(self: Arc<Self>, _: usize, _: Result<Answer, NodeError>) {}

            fn receive_missing_lock(&self, _: usize) {
                self.0.set(()).expect("only one report");
            }
        }

        let flag = Arc::new(Flag::default());
        let (reply, answer) = ReplyTo::new(Arc::<Flag>::clone(&flag), 0).relay().future();
        node.send(request, reply);
        (
            answer.await.expect("each request is answered"),
            flag.0.get().is_some(),
        )
    }

    pub(crate) async fn ask(
        node: &dyn Node,
        request: &Arc<NodeCommand>,
    ) -> Result<Answer, NodeError> {
        let (reply, answer) = ReplyTo::future(0);
        node.send(request, reply);
        answer.await.expect("each request is answered")
    }
}
