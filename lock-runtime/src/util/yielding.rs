//! Yields to any executor.
//!
//! Tokio's `yield_now` and its cooperative scheduling budget postpone the wakeup until the tokio task yields. If that
//! task runs a call with another executor's `block_on`, it never does, and the call would hang.

use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;

/// The same as tokio's budget.
const TICKS_PER_YIELD: u32 = 128;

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

/// Makes a loop of calls yield even if none of them waits, as with in-memory nodes or during an outage.
#[derive(Debug, Default)]
pub(crate) struct PeriodicYield(AtomicU32);

impl PeriodicYield {
    pub(crate) async fn tick(&self) {
        if self.0.fetch_add(1, Ordering::Relaxed) % TICKS_PER_YIELD == TICKS_PER_YIELD - 1 {
            yield_now().await;
        }
    }
}
