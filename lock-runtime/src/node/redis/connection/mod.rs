//! A pipelined connection to one server. Requests are queued without awaiting, and one task writes them and delivers
//! the responses.
//!
//! Requests are written in queue order, even if their callers were cancelled, so a release cannot overtake its acquire
//! on the same connection.
//!
//! On Unix, a caller writes its lock request directly to an idle plain TCP connection, which avoids waking the task.
//! Under load the task is faster, because it batches many requests into one system call. Writing is therefore also left
//! to the task just after many callers have received their responses.
//!
//! A connection with direct writes uses two file descriptors. The only blocking command is the `WAIT` of `replicas=`,
//! which briefly holds up all others.
//!
//! redis-rs's `MultiplexedConnection` pipelines requests too, but version 1.8 does not fit a lock for three reasons:
//!
//! - By default, it discards a queued request whose caller is gone, so a cancelled call could lose its release.
//! - It has no limit on the size of a response, so a large value under a lock's key would be read into memory.
//! - Its `ConnectionManager` reconnects without a hook for reading `INFO`, so a restarted server could vote before the
//!   restart is detected.

mod address;
mod answers;
mod dial;
mod drivers;
mod in_flight;
mod messages;
mod task;
mod transport;

use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use redis::{Cmd, ErrorKind, Pipeline, PushKind, RedisError, RedisResult, Value};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commands::encoder::Packed;
use crate::node::{Action, Lag, NodeCommand, NodeError, Ownership, ReplyTo};
use crate::util::mutex::Locked;

pub(crate) use address::Address;
pub(crate) use drivers::Drivers;
pub(super) use drivers::RunningDriver;
pub(super) use messages::{explain, for_operator, text, visible, without_password};
pub(super) use transport::{Evidence, NameLookup, Transport};

/// The future that performs a connection's I/O. It resolves to the reason why the connection closed.
pub(super) type Driver = Pin<Box<dyn Future<Output = &'static str> + Send>>;

/// The error for a response that exceeds the size limit. Nothing else on a connection fails with this kind.
const TOO_LONG_KIND: ErrorKind = ErrorKind::Client;
const TOO_LONG: &str = "an answer of more than 1 MiB; another program may use this key";

/// Limits on a connection's backlog.
#[derive(Clone, Copy)]
struct Limits {
    /// The maximum number of requests awaiting a response. A pipeline counts as one.
    commands: usize,
    /// The number of bytes in the outbox at which further requests are rejected. The task's write buffer can hold the
    /// same amount again.
    bytes: usize,
}

impl Limits {
    const ALL: Self = Self {
        commands: 1 << 15,
        bytes: 32 << 20,
    };

    /// The limits for lock requests other than releases. They leave room for the releases of the pending acquires.
    const HALF: Self = Self {
        commands: Self::ALL.commands / 2,
        bytes: Self::ALL.bytes / 2,
    };
}

const TOO_MANY: &str = "too many requests are waiting for answers";

/// The limit on the bytes of large stored results that have been requested but not yet received. Renewals queue behind
/// those responses, even if their callers have given up.
const MAX_PENDING_RESULT_BYTES: usize = 1 << 20;

/// The timeouts for a server that does not respond.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// The timeout of each lock request.
    pub(super) request: Duration,
    /// After this long without an expected response, [`Connection::is_silent`] returns `true` until data arrives.
    pub(super) silent: Duration,
    /// After this long without an expected response, the connection is closed.
    pub(super) closed: Duration,
    /// Replaces `closed` until the handshake is done.
    pub(super) closed_in_handshake: Duration,
}

/// Handles the responses to lock requests. The connection's task calls these methods, so they must not block.
pub(super) trait ReadAnswer: Send + Sync {
    fn read(self: Arc<Self>, request: QueuedRequest, answer: Result<Value, NodeError>);

    fn read_pair(self: Arc<Self>, request: QueuedRequest, answers: [Value; 2]);

    /// Records that a request has missed its deadline. Its response is still read when it arrives.
    fn record_timeout(&self, request: &QueuedRequest);
}

/// A lock request awaiting its response, with the details of how it was sent.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct QueuedRequest {
    pub(super) request: Arc<NodeCommand>,
    pub(super) reply: ReplyTo,
    /// Whether to send `ASKING` first, so that the server accepts a key whose slot is still migrating to it.
    pub(super) is_asking: bool,
    /// Whether the response is the node's final outcome and should be recorded in the metrics. Otherwise the request
    /// may still be redirected or wait for replicas.
    pub(super) is_final: bool,
    /// Whether the script's source is sent instead of its hash.
    pub(super) sends_source: bool,
    /// Whether a release passes the waiters key in `KEYS` rather than `ARGV`.
    pub(super) declares_waiters: bool,
    /// Whether the request is sent as two commands, and so expects two responses.
    pub(super) is_pair: bool,
    /// Whether this request has already been recorded as a timeout.
    pub(super) is_overdue: bool,
}

impl QueuedRequest {
    /// A request whose response is the node's final outcome.
    pub(super) fn direct(request: Arc<NodeCommand>, reply: ReplyTo) -> Self {
        Self {
            request,
            reply,
            is_asking: false,
            is_final: true,
            sends_source: false,
            declares_waiters: true,
            is_pair: false,
            is_overdue: false,
        }
    }

    /// A request that may still be redirected or wait for replicas.
    pub(super) fn routed(request: Arc<NodeCommand>, reply: ReplyTo) -> Self {
        Self {
            is_final: false,
            ..Self::direct(request, reply)
        }
    }
}

/// A handle for queueing commands. Clones share the same connection.
#[derive(Clone)]
pub(super) struct Connection(Arc<Shared>);

#[derive(Default)]
struct Shared {
    outbox: Mutex<Outbox>,
    driver: AtomicWaker,
    is_silent: AtomicBool,
    is_closed: AtomicBool,
    /// Whether a request has timed out, and its response is still outstanding.
    has_overdue: AtomicBool,
    /// The deadline of the oldest such request.
    overdue_since: Mutex<Option<Instant>>,
    /// The number of callers that the task has taken from the outbox and that still await a response.
    in_flight: AtomicUsize,
    /// An upper bound on the bytes of large stored results that are still outstanding. Once it reaches
    /// [`MAX_PENDING_RESULT_BYTES`], further requests for such results are rejected.
    result_bytes: AtomicUsize,
}

#[derive(Default)]
struct Outbox {
    /// The encoded commands waiting to be written.
    bytes: Vec<u8>,
    /// The callers that the task has not taken yet, in the order of the commands.
    callers: VecDeque<Caller>,
    /// A non-blocking duplicate of the socket, which lets callers write directly.
    socket: Option<TcpStream>,
    /// When a caller last wrote directly to the socket. The task takes this value to measure how long the server has
    /// been unresponsive.
    written_at: Option<Instant>,
    /// Whether the task's timer will fire by a new request's deadline, so that a direct write need not wake the task.
    has_timer: bool,
    /// Whether the last read delivered many responses. A burst of requests is then likely, so the task should batch the
    /// writes.
    expects_burst: bool,
    /// Why the connection was closed.
    closed: Option<RedisError>,
}

enum Caller {
    Lock(Arc<dyn ReadAnswer>, QueuedRequest),
    /// A caller of raw commands, and the number of responses that it expects.
    Commands(oneshot::Sender<RedisResult<Vec<Value>>>, usize),
    /// A placeholder whose responses are discarded, for `ASKING` or a request that timed out.
    Discard {
        answers: usize,
        result_bytes: usize,
        /// For a release that timed out, its owner and node. A late response makes resending it unnecessary.
        release: Option<(Arc<Ownership>, usize)>,
    },
}

impl Connection {
    /// Returns the connection and the driver that must be polled to run it. `on_push` receives the server's push
    /// messages.
    pub(super) fn new<S>(
        socket: S,
        timeouts: Timeouts,
        on_push: impl FnMut(PushKind, Vec<Value>) + Send + 'static,
    ) -> (Self, Driver)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let shared = Arc::new(Shared::default());
        let driver = task::run(socket, Arc::clone(&shared), timeouts, on_push);
        (Self(shared), driver)
    }

    /// Lets callers write directly to `socket`, a duplicate of this connection's socket.
    pub(super) fn share_socket(&self, socket: Option<TcpStream>) {
        self.0.outbox().socket = socket;
    }

    /// Queues a lock request. If `command` is `None`, the encoding cached in [`NodeCommand::packed`] is sent.
    pub(super) fn request(
        &self,
        server: Arc<dyn ReadAnswer>,
        request: QueuedRequest,
        command: Option<&Packed>,
    ) {
        let is_release = matches!(request.request.action, Action::Release { .. });
        let limits = if is_release {
            Limits::ALL
        } else {
            Limits::HALF
        };
        let mut outbox = self.0.outbox();
        let before = self.0.unanswered(&outbox);
        let result_bytes = request.request.large_result_bytes();
        let refused = match outbox.admission_error(limits, before) {
            Some(error) => Err(failure(&error)),
            None if result_bytes > 0
                && self.0.result_bytes.load(Ordering::Relaxed) >= MAX_PENDING_RESULT_BYTES =>
            {
                Err(NodeError::not_asked("it has not sent earlier results yet"))
            }
            None => request.request.begin_send(request.reply.node()),
        };
        if let Err(error) = refused {
            drop(outbox);
            return server.read(request, Err(error));
        }
        if result_bytes > 0 {
            self.0
                .result_bytes
                .fetch_add(result_bytes, Ordering::Relaxed);
        }
        let mut needs_task = outbox.bytes.is_empty();
        if request.is_asking {
            outbox.bytes.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
            let asking = Caller::Discard {
                answers: 1,
                result_bytes: 0,
                release: None,
            };
            outbox.callers.push_back(asking);
        }
        let shared = request.request.packed.get().map(|(_, shared)| shared);
        let command = command.or(shared).map_or_default(Packed::bytes);
        outbox.bytes.extend_from_slice(command);
        if before == 0 && needs_task && !outbox.expects_burst && outbox.write() {
            needs_task = !outbox.has_timer;
        }
        // This can follow the write, because the task locks the outbox before it handles the response.
        outbox.callers.push_back(Caller::Lock(server, request));
        drop(outbox);
        if needs_task {
            self.0.driver.wake();
        }
    }

    /// Queues a command immediately. The returned future only waits for the response.
    pub(super) fn send(
        &self,
        command: &Cmd,
    ) -> impl Future<Output = RedisResult<Value>> + Send + use<> {
        let answers = self.queue(&command.get_packed_command(), 1);
        async { answers.await?.pop().ok_or_else(closed) }
    }

    /// Queues a pipeline immediately. Server errors are returned as values among the responses.
    pub(super) fn send_all(
        &self,
        commands: &Pipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + use<> {
        self.queue(&commands.get_packed_pipeline(), commands.len())
    }

    fn queue(
        &self,
        packed: &[u8],
        count: usize,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + use<> {
        let (sender, answers) = oneshot::channel();
        let mut outbox = self.0.outbox();
        if let Some(error) = outbox.admission_error(Limits::ALL, self.0.unanswered(&outbox)) {
            drop(outbox);
            let _ = sender.send(Err(error));
        } else {
            let is_idle = outbox.bytes.is_empty();
            outbox.bytes.extend_from_slice(packed);
            outbox.callers.push_back(Caller::Commands(sender, count));
            drop(outbox);
            if is_idle {
                self.0.driver.wake();
            }
        }
        async { answers.await.unwrap_or_else(|_| Err(closed())) }
    }

    /// Returns whether the server has sent nothing for [`Timeouts::silent`] while a response was outstanding.
    pub(super) fn is_silent(&self) -> bool {
        self.0.is_silent.load(Ordering::Relaxed)
    }

    /// Returns whether the server has yet to respond to a request that has timed out.
    pub(super) fn has_overdue(&self) -> bool {
        self.0.has_overdue.load(Ordering::Relaxed)
    }

    pub(super) fn overdue_since(&self) -> Option<Instant> {
        *self.0.overdue_since.locked()
    }

    pub(super) fn lag(&self) -> Lag {
        if self.is_silent() {
            Lag::Unavailable
        } else if self.has_overdue() {
            Lag::Behind
        } else {
            Lag::CaughtUp
        }
    }

    /// Returns whether the connection is closed. The flag is set before any request fails for that reason.
    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }
}

/// Converts a connection error into the error of the affected request.
pub(super) fn failure(error: &RedisError) -> NodeError {
    if error.is_connection_dropped() {
        NodeError::Disconnected(text(error))
    } else {
        NodeError::unreachable(text(error))
    }
}

fn closed() -> RedisError {
    io::Error::from(io::ErrorKind::UnexpectedEof).into()
}

impl Caller {
    fn answers(&self) -> usize {
        match self {
            Self::Lock(_, request) => 1 + usize::from(request.is_pair),
            Self::Commands(_, answers) | Self::Discard { answers, .. } => *answers,
        }
    }

    fn result_bytes(&self) -> usize {
        match self {
            Self::Lock(_, queued) => queued.request.large_result_bytes(),
            Self::Discard { result_bytes, .. } => *result_bytes,
            Self::Commands(..) => 0,
        }
    }

    fn fail(self, error: &RedisError) {
        match self {
            Self::Lock(server, request) => {
                server.read(request, Err(failure(error)));
            }
            // The caller may have stopped waiting.
            Self::Commands(caller, _) => drop(caller.send(Err(error.clone()))),
            Self::Discard { .. } => {}
        }
    }
}

impl Shared {
    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.locked()
    }

    fn set_overdue_since(&self, since: Option<Instant>) {
        *self.overdue_since.locked() = since;
        self.has_overdue.store(since.is_some(), Ordering::Relaxed);
    }

    fn unanswered(&self, outbox: &Outbox) -> usize {
        outbox.callers.len() + self.in_flight.load(Ordering::Acquire)
    }
}

impl Outbox {
    /// Returns an error if the connection is closed or its backlog has reached the given limits.
    fn admission_error(&self, limits: Limits, unanswered: usize) -> Option<RedisError> {
        let is_full = unanswered >= limits.commands || self.bytes.len() >= limits.bytes;
        let full = || io::Error::other(TOO_MANY).into();
        self.closed.clone().or_else(|| is_full.then(full))
    }

    /// Writes as much as the socket accepts without blocking, and returns whether everything was written. Errors are
    /// ignored, because the task retries the write.
    fn write(&mut self) -> bool {
        let Some(socket) = &mut self.socket else {
            return false;
        };
        let written = socket.write(&self.bytes).unwrap_or(0);
        self.bytes.drain(..written);
        // Bypass tokio's clock, which may differ between the caller's runtime and the manager's.
        self.written_at = Some(std::time::Instant::now().into());
        self.bytes.is_empty()
    }
}

#[cfg(test)]
mod tests;
