//! A connection to one server. Requests are queued without waiting. One task writes them, and delivers the answers.
//!
//! Requests are written in the order in which they were queued, even if their callers are gone. So a release always
//! arrives after the request that took the lock.
//!
//! If the connection is idle, the caller writes its request itself, and the task is not woken. With more requests, the task
//! is faster, because it writes many in one system call. So it also writes if many callers have just got their answers.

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
use redis::{Cmd, Pipeline, PushKind, RedisError, RedisResult, Value};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commands::encoder::Packed;
use crate::node::{Action, NodeCommand, NodeError, ReplyTo};
use crate::util::mutex::Locked;

pub(crate) use address::Address;
pub(crate) use drivers::Drivers;
pub(super) use drivers::RunningDriver;
pub(super) use messages::{NOT_REDIS, explain, text, visible, without_password};
pub(super) use transport::{Evidence, NameLookup, Transport};

/// The work of a connection. It returns why the connection was closed.
pub(super) type Driver = Pin<Box<dyn Future<Output = &'static str> + Send>>;

/// The error after a longer answer.
const TOO_LONG: &str = "an answer of more than 1 MiB; another program may use this key";

/// How much may wait on a connection.
#[derive(Clone, Copy)]
struct Limits {
    /// The commands that are not answered yet.
    commands: usize,
    /// The bytes that are queued. At most as many again are being written.
    bytes: usize,
}

impl Limits {
    const ALL: Self = Self {
        commands: 1 << 15,
        bytes: 32 << 20,
    };

    /// For a request that takes a lock, so that there is room for its release.
    const HALF: Self = Self {
        commands: Self::ALL.commands / 2,
        bytes: Self::ALL.bytes / 2,
    };
}

const TOO_MANY: &str = "too many requests are waiting for answers";

/// The bytes of large results that a server may owe. Renewals wait behind them, even if their callers have given up.
const MAX_OWED: usize = 1 << 20;

/// What happens if a server does not answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// The time of each request for a lock.
    pub(super) request: Duration,
    /// After this time, [`Connection::is_silent`] returns true until the next answer.
    pub(super) silent: Duration,
    /// After this time, the connection is closed.
    pub(super) closed: Duration,
}

/// Reads the answers to requests for locks. It is called on the thread that reads them, and must not block.
pub(super) trait ReadAnswer: Send + Sync {
    fn read(self: Arc<Self>, request: QueuedRequest, answer: Result<Value, NodeError>);

    fn read_pair(self: Arc<Self>, request: QueuedRequest, answers: [Value; 2]);
}

/// A request for a lock that waits for its answer.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct QueuedRequest {
    pub(super) request: Arc<NodeCommand>,
    pub(super) reply: ReplyTo,
    /// The slot of the key is moving to this server. `ASKING` tells the server that the request is meant for it.
    pub(super) is_asking: bool,
    /// The answer is final. Otherwise the request may go to another server, or wait for replicas.
    pub(super) is_final: bool,
    /// The text of the script was sent, because the server did not know its hash.
    pub(super) has_text: bool,
    /// A release lists the flag of waiting processes among its keys.
    pub(super) declares_flag: bool,
    /// It is two commands, so it gets two answers.
    pub(super) is_pair: bool,
}

/// Clones share the connection.
#[derive(Clone)]
pub(super) struct Connection(Arc<Shared>);

#[derive(Default)]
struct Shared {
    outbox: Mutex<Outbox>,
    driver: AtomicWaker,
    is_silent: AtomicBool,
    is_closed: AtomicBool,
    /// How many callers the task has taken from the outbox, and has not answered.
    in_flight: AtomicUsize,
    /// See [`MAX_OWED`].
    owed: AtomicUsize,
}

#[derive(Default)]
struct Outbox {
    /// The commands that are not written yet.
    bytes: Vec<u8>,
    /// The callers that the task has not taken yet, in the order of the commands.
    callers: VecDeque<Caller>,
    /// A second handle of the socket. It never blocks.
    socket: Option<TcpStream>,
    /// When a caller wrote to it, until the task knows this.
    written_at: Option<Instant>,
    /// The task wakes up before the deadline of a new request.
    has_alarm: bool,
    /// Many answers arrived at once, so more requests are about to follow the next one.
    is_crowded: bool,
    /// Why the connection was closed.
    closed: Option<RedisError>,
}

enum Caller {
    Lock(Arc<dyn ReadAnswer>, QueuedRequest),
    /// Waits for this number of answers.
    Commands(oneshot::Sender<RedisResult<Vec<Value>>>, usize),
    /// Its answers are not needed.
    Nobody {
        answers: usize,
        owed: usize,
    },
}

impl Connection {
    /// Returns the connection, and the work that it needs. `on_push` gets the messages that the server sends without a
    /// request.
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

    /// Lets callers write to the socket of this connection.
    pub(super) fn share_socket(&self, socket: Option<TcpStream>) {
        self.0.outbox().socket = socket;
    }

    /// Queues a request for a lock. `command`: `None` for the one that most servers share, [`NodeCommand::packed`].
    pub(super) fn request(
        &self,
        server: Arc<dyn ReadAnswer>,
        request: QueuedRequest,
        command: Option<&Packed>,
    ) {
        let is_release = matches!(request.request.action, Action::Release { .. });
        let room = if is_release {
            Limits::ALL
        } else {
            Limits::HALF
        };
        let mut outbox = self.0.outbox();
        let before = self.0.unanswered(&outbox);
        let owed = request.request.large_answer();
        let refused = match outbox.refuses(room, before) {
            Some(error) => Err(failure(&error)),
            None if owed > 0 && self.0.owed.load(Ordering::Relaxed) >= MAX_OWED => {
                Err(NodeError::not_asked("it has not sent earlier results yet"))
            }
            None => request.request.may_leave(request.reply.node()),
        };
        if let Err(error) = refused {
            drop(outbox);
            return server.read(request, Err(error));
        }
        if owed > 0 {
            self.0.owed.fetch_add(owed, Ordering::Relaxed);
        }
        let mut needs_task = outbox.bytes.is_empty();
        if request.is_asking {
            outbox.bytes.extend(b"*1\r\n$6\r\nASKING\r\n");
            outbox.callers.push_back(Caller::Nobody {
                answers: 1,
                owed: 0,
            });
        }
        let shared = request.request.packed.get().map(|(_, shared)| shared);
        let command = command.or(shared).map(Packed::bytes).unwrap_or_default();
        outbox.bytes.extend_from_slice(command);
        outbox.callers.push_back(Caller::Lock(server, request));
        if before == 0 && needs_task && !outbox.is_crowded && outbox.write() {
            needs_task = !outbox.has_alarm;
        }
        drop(outbox);
        if needs_task {
            self.0.driver.wake();
        }
    }

    /// Queues a command. The future only waits for the answer.
    pub(super) fn send(
        &self,
        command: &Cmd,
    ) -> impl Future<Output = RedisResult<Value>> + Send + use<> {
        let answers = self.queue(command.get_packed_command(), 1);
        async { answers.await?.pop().ok_or_else(closed) }
    }

    /// Queues several commands. An error of the server is one of the answers.
    pub(super) fn send_all(
        &self,
        commands: &Pipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + use<> {
        self.queue(commands.get_packed_pipeline(), commands.len())
    }

    fn queue(
        &self,
        packed: Vec<u8>,
        count: usize,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + use<> {
        let (sender, answers) = oneshot::channel();
        let mut outbox = self.0.outbox();
        if let Some(error) = outbox.refuses(Limits::ALL, self.0.unanswered(&outbox)) {
            drop(outbox);
            let _ = sender.send(Err(error));
        } else {
            let is_idle = outbox.bytes.is_empty();
            outbox.bytes.extend(packed);
            outbox.callers.push_back(Caller::Commands(sender, count));
            drop(outbox);
            if is_idle {
                self.0.driver.wake();
            }
        }
        async { answers.await.unwrap_or_else(|_| Err(closed())) }
    }

    /// Whether the server has not answered for some time, although it should.
    pub(super) fn is_silent(&self) -> bool {
        self.0.is_silent.load(Ordering::Relaxed)
    }

    /// This is true before any request fails because the connection is closed.
    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }
}

/// The error of a request that a connection could not complete.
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
            Self::Commands(_, answers) | Self::Nobody { answers, .. } => *answers,
        }
    }

    fn owed(&self) -> usize {
        match self {
            Self::Lock(_, queued) => queued.request.large_answer(),
            Self::Nobody { owed, .. } => *owed,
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
            Self::Nobody { .. } => {}
        }
    }
}

impl Shared {
    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.locked()
    }

    fn unanswered(&self, outbox: &Outbox) -> usize {
        outbox.callers.len() + self.in_flight.load(Ordering::Acquire)
    }
}

impl Outbox {
    /// Why no more commands are accepted.
    fn refuses(&self, room: Limits, unanswered: usize) -> Option<RedisError> {
        let is_full = unanswered >= room.commands || self.bytes.len() >= room.bytes;
        let full = || io::Error::other(TOO_MANY).into();
        self.closed.clone().or_else(|| is_full.then(full))
    }

    /// Writes as much as the socket takes now, and returns whether that was everything. After an error, the task tries again.
    fn write(&mut self) -> bool {
        let Some(socket) = &mut self.socket else {
            return false;
        };
        let written = socket.write(&self.bytes).unwrap_or(0);
        self.bytes.drain(..written);
        // The runtime of the caller may have another clock.
        self.written_at = Some(std::time::Instant::now().into());
        self.bytes.is_empty()
    }
}

#[cfg(test)]
mod tests;
