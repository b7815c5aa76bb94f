//! The task that writes a connection's queued commands, delivers the responses and enforces timeouts.

use std::future::poll_fn;
use std::io;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use redis::{PushKind, RedisError, RedisResult, Value};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep};

use super::answers::Answers;
use super::in_flight::InFlight;
use super::{Driver, Shared, Timeouts, closed};

/// The capacity in bytes to which the write buffer shrinks after a burst.
const WRITE_BUFFER_BYTES: usize = 1 << 16;

/// The maximum number of reads per poll, so that a server that never stops sending cannot delay renewals.
const MAX_READS_PER_POLL: usize = 4;

/// The number of responses in one read at which direct writes are suspended. That many usually belong to several
/// callers, whose next requests the task can batch.
pub(super) const BURST_THRESHOLD: usize = 8;

/// The error message when the [`Timeouts::closed`] timeout expires.
pub(super) const SILENT: &str = "no answer for too long";

/// Creates a connection's driver. The socket stays open until the driver is dropped, so that its owner can choose
/// between a normal close and a reset.
pub(super) fn run<S>(
    socket: S,
    shared: Arc<Shared>,
    timeouts: Timeouts,
    on_push: impl FnMut(PushKind, Vec<Value>) + Send + 'static,
) -> Driver
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut task = Task {
        socket,
        in_flight: InFlight::new(Arc::clone(&shared)),
        shared,
        writing: Vec::new(),
        written: 0,
        is_flushed: true,
        reading: vec![0; 1 << 14].into(),
        answers: Answers::default(),
        last_answers: 0,
        timeouts,
        silent_since: None,
        timer: Box::pin(sleep(timeouts.silent)),
        is_armed: false,
        on_push,
    };
    Box::pin(poll_fn(move |context| task.poll_closed(context)))
}

struct Task<S, H> {
    socket: S,
    shared: Arc<Shared>,
    writing: Vec<u8>,
    written: usize,
    is_flushed: bool,
    reading: Box<[u8]>,
    answers: Answers,
    /// The number of responses, including push messages, parsed from the last read.
    last_answers: usize,
    in_flight: InFlight,
    timeouts: Timeouts,
    /// When the current wait for the server began. `None` if no response is outstanding or data has just arrived.
    silent_since: Option<Instant>,
    timer: Pin<Box<Sleep>>,
    is_armed: bool,
    on_push: H,
}

impl<S, H> Drop for Task<S, H> {
    fn drop(&mut self) {
        self.in_flight.close(&closed());
    }
}

impl<S, H> Task<S, H>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: FnMut(PushKind, Vec<Value>),
{
    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let mut error = ready!(self.poll(context));
        if error.is_connection_dropped()
            && let Some(reason) = self.in_flight.handshake_error()
        {
            error = reason;
        }
        self.in_flight.close(&error);
        Poll::Ready(if error.is_timeout() {
            SILENT
        } else {
            "connection closed"
        })
    }

    /// Writes, reads and checks deadlines. Resolves to the error that ends the connection.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<RedisError> {
        self.shared.driver.register(context.waker());
        let written = self.poll_write(context);
        // Read even if the write failed, because the server may have sent an error before disconnecting.
        let read = self.poll_read(context);
        match (written, read) {
            (_, Poll::Ready(error)) | (Poll::Ready(error), Poll::Pending) => Poll::Ready(error),
            (Poll::Pending, Poll::Pending) => self.poll_deadlines(context),
        }
    }

    /// Times out overdue requests, detects an unresponsive server and sets the timer.
    ///
    /// Call this after reading, so that responses that arrived while the process was paused do not count as timeouts.
    fn poll_deadlines(&mut self, context: &mut Context<'_>) -> Poll<RedisError> {
        loop {
            // Let the timer fire early and then set it again, which is cheaper than resetting it for each request.
            self.is_armed = self.is_armed && self.timer.as_mut().poll(context).is_pending();
            let mut outbox = self.shared.outbox();
            self.in_flight.take_from(&mut outbox);
            outbox.has_timer = self.is_armed || !self.in_flight.is_empty();
            outbox.expects_burst = self.last_answers >= BURST_THRESHOLD;
            let written_at = outbox.written_at.take();
            drop(outbox);
            if self.in_flight.is_empty() {
                self.silent_since = None;
                return Poll::Pending;
            }
            let since = *self
                .silent_since
                .get_or_insert_with(|| written_at.unwrap_or_else(Instant::now));
            if self.is_armed {
                return Poll::Pending;
            }
            let now = Instant::now();
            let deadline = self.in_flight.fail_overdue(now);
            let silent = now.saturating_duration_since(since);
            let closed = if self.in_flight.is_handshake {
                self.timeouts.closed_in_handshake
            } else {
                self.timeouts.closed
            };
            if silent >= closed {
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, SILENT).into());
            }
            let is_silent = silent >= self.timeouts.silent;
            self.shared.is_silent.store(is_silent, Ordering::Relaxed);
            let next = if is_silent {
                closed
            } else {
                self.timeouts.silent
            };
            let next = since.checked_add(next).unwrap_or(since);
            // Without a pending deadline, wake after one request timeout, in time for any request made from now on.
            let deadline = deadline.or_else(|| now.checked_add(self.timeouts.request));
            self.timer
                .as_mut()
                .reset(deadline.map_or(next, |at| at.min(next)));
            self.is_armed = true;
        }
    }

    /// Writes the queued commands, batching all that have accumulated into one system call where possible.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<RedisError> {
        loop {
            if self.written == self.writing.len() {
                self.writing.clear();
                self.writing.shrink_to(WRITE_BUFFER_BYTES);
                self.written = 0;
                let mut outbox = self.shared.outbox();
                mem::swap(&mut self.writing, &mut outbox.bytes);
                self.in_flight.take_from(&mut outbox);
                self.silent_since = self.silent_since.or(outbox.written_at.take());
            }
            if self.writing.is_empty() {
                if !self.is_flushed {
                    match ready!(Pin::new(&mut self.socket).poll_flush(context)) {
                        Ok(()) => self.is_flushed = true,
                        Err(error) => return Poll::Ready(error.into()),
                    }
                }
                return Poll::Pending;
            }
            let rest = &self.writing[self.written..];
            match ready!(Pin::new(&mut self.socket).poll_write(context, rest)) {
                Ok(0) => return Poll::Ready(closed()),
                Ok(count) => self.written += count,
                Err(error) => return Poll::Ready(error.into()),
            }
            self.is_flushed = false;
        }
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<RedisError> {
        for _ in 0..MAX_READS_PER_POLL {
            let mut buffer = ReadBuf::new(&mut self.reading);
            match ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer)) {
                Ok(()) if buffer.filled().is_empty() => return Poll::Ready(closed()),
                Ok(()) => {}
                Err(error) => return Poll::Ready(error.into()),
            }
            let count = buffer.filled().len();
            self.silent_since = None;
            if self.shared.is_silent.load(Ordering::Relaxed) {
                self.shared.is_silent.store(false, Ordering::Relaxed);
            }
            if let Err(error) = self.parse(count) {
                return Poll::Ready(error);
            }
        }
        // Yield, so that the runtime services its timers and the other sockets before this connection reads again.
        let _ = pin!(yield_now()).poll(context);
        Poll::Pending
    }

    /// Parses the first `count` bytes of the read buffer, and dispatches each complete response or push message.
    fn parse(&mut self, count: usize) -> RedisResult<()> {
        let mut bytes = &self.reading[..count];
        self.last_answers = 0;
        while let Some(value) = self.answers.next(&mut bytes)? {
            self.last_answers += 1;
            match value {
                Value::Push { kind, data } => (self.on_push)(kind, data),
                value => self.in_flight.answer(value)?,
            }
        }
        Ok(())
    }
}
