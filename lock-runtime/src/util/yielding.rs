//! Yields to any executor.
//!
//! Tokio's `yield_now` and its cooperative scheduling budget postpone the wakeup until the tokio task yields. If that
//! task runs a call with another executor's `block_on`, it never does, and the call would hang.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::Poll;

use tokio::task::coop::unconstrained;

/// The same as tokio's budget.
const MAX_IMMEDIATE_CALLS: u32 = 128;

/// While a task stays runnable, tokio checks its timers and sockets only once in 61 polls by default.
const YIELDS_PER_BREAK: u32 = 64;

thread_local! {
    /// How many calls in a row have completed on this thread without waiting.
    static IMMEDIATE_CALLS: Cell<u32> = const { Cell::new(0) };
}

pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Awaits `call` without using tokio's budget. A loop of calls still yields even if none of them waits, as with in-memory
/// nodes or during an outage.
pub(crate) async fn cooperatively<T>(mut call: Pin<&mut impl Future<Output = T>>) -> T {
    let mut has_waited = false;
    let output = unconstrained(poll_fn(|context| {
        let poll = call.as_mut().poll(context);
        has_waited |= poll.is_pending();
        poll
    }))
    .await;
    let count = if has_waited {
        0
    } else {
        IMMEDIATE_CALLS.get() + 1
    };
    IMMEDIATE_CALLS.set(count % MAX_IMMEDIATE_CALLS);
    if count == MAX_IMMEDIATE_CALLS {
        for _ in 0..YIELDS_PER_BREAK {
            yield_now().await;
        }
    }
    output
}
