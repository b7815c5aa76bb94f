//! Yields to any executor.
//!
//! Tokio's `yield_now` and its cooperative scheduling budget postpone the wakeup until the tokio task yields. If that
//! task runs a call with another executor's `block_on`, it never does, and the call would hang.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::task::{ArcWake, waker};
use tokio::task::coop::unconstrained;

/// The same as tokio's budget.
const MAX_IMMEDIATE_CALLS: u32 = 128;

/// While a task stays runnable, tokio checks its timers and sockets only once in 61 polls by default.
const MAX_YIELDS_PER_BREAK: u32 = 64;

thread_local! {
    static STREAK: RefCell<Streak> = RefCell::default();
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
    // The break comes first, because nothing would renew a lock during it.
    let mut current_break = with_streak(Streak::take_break);
    unconstrained(poll_fn(move |context| {
        if let Some(yields) = &mut current_break {
            ready!(yields.poll_unpin(context));
            current_break = None;
        }
        let poll = call.poll_unpin(context);
        has_waited |= poll.is_pending();
        let output = ready!(poll);
        with_streak(|streak| streak.count_call(has_waited));
        Poll::Ready(output)
    }))
}

/// Does nothing on a thread that is exiting.
fn with_streak<T: Default>(act: impl FnOnce(&mut Streak) -> T) -> T {
    STREAK
        .try_with(|streak| act(&mut streak.borrow_mut()))
        .unwrap_or_default()
}

/// The calls in a row that have completed on this thread without waiting, since tokio last checked its timers.
#[derive(Default)]
struct Streak {
    calls: u32,
    next_check: Option<TimerCheck>,
}

impl Streak {
    fn count_call(&mut self, has_waited: bool) {
        self.calls = if has_waited { 0 } else { self.calls + 1 };
        if self.calls == 1 && self.next_check.is_none() {
            self.next_check = TimerCheck::next();
        }
    }

    /// Returns a break if this thread needs one. It lasts until tokio has checked its timers.
    fn take_break(&mut self) -> Option<Pin<Box<impl Future<Output = ()> + use<>>>> {
        if self.next_check.as_ref().is_some_and(TimerCheck::is_over) {
            *self = Self::default();
        }
        if self.calls < MAX_IMMEDIATE_CALLS {
            return None;
        }
        self.calls = 0;
        let check = self.next_check.clone();
        Some(Box::pin(async move {
            for _ in 0..MAX_YIELDS_PER_BREAK {
                yield_now().await;
                if check.as_ref().is_none_or(TimerCheck::is_over) {
                    break;
                }
            }
        }))
    }
}

/// Shows when tokio has checked its timers, because it keeps the waker of its own `yield_now` until then.
#[derive(Clone)]
struct TimerCheck(Weak<UnusedWaker>);

impl TimerCheck {
    /// Returns `None` if no tokio scheduler is running on this thread.
    fn next() -> Option<Self> {
        let unused = Arc::new(UnusedWaker);
        let check = Self(Arc::downgrade(&unused));
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker(unused)));
        Some(check).filter(|check| !check.is_over())
    }

    fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }
}

struct UnusedWaker;

impl ArcWake for UnusedWaker {
    fn wake_by_ref(_: &Arc<Self>) {}
}
