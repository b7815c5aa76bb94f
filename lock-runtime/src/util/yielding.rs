//! Yields to any executor.
//!
//! Tokio's `yield_now` and its cooperative scheduling budget postpone the wakeup until the tokio task yields. If that
//! task runs a call with another executor's `block_on`, it never does, and the call would hang.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem;
use std::task::{Poll, ready};

use futures_util::FutureExt;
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
///
/// This is not an `async fn`, whose future would reserve room for the output in every waiting call.
pub(crate) fn cooperatively<T>(
    mut call: impl Future<Output = T> + Unpin,
) -> impl Future<Output = T> {
    let mut has_waited = false;
    let mut current_break = None;
    unconstrained(poll_fn(move |context| {
        if let Some(current_break) = &mut current_break {
            return FutureExt::poll_unpin(current_break, context);
        }
        let poll = call.poll_unpin(context);
        has_waited |= poll.is_pending();
        let output = ready!(poll);
        if !count_call(has_waited) {
            return Poll::Ready(output);
        }
        current_break
            .insert(Box::pin(after_break(output)))
            .poll_unpin(context)
    }))
}

/// Returns whether this thread's loop of calls needs a break.
fn count_call(has_waited: bool) -> bool {
    let count = if has_waited {
        0
    } else {
        IMMEDIATE_CALLS.get() + 1
    };
    IMMEDIATE_CALLS.set(count % MAX_IMMEDIATE_CALLS);
    count == MAX_IMMEDIATE_CALLS
}

async fn after_break<T>(output: T) -> T {
    for _ in 0..YIELDS_PER_BREAK {
        yield_now().await;
    }
    output
}
