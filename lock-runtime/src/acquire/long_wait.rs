//! Logs once when a call has waited a long time, so that a service that hangs at startup names the lock it is waiting
//! for.
//!
//! The call checks the clock whenever it is polled. A call that contacts the nodes is polled for each attempt, so only
//! a call in the local queue needs a timer.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::time::timeout_at;

use crate::context::Context;
use crate::local_queue::{NextTurn, QueuePosition, Until};
use crate::options::Policy;
use crate::quorum::NotAcquired;
use crate::telemetry::{CALL_LINES, log};

pub(super) const LONG_WAIT: Duration = Duration::from_secs(10);

/// Returns when a wait that starts at `now` should be logged. Returns `None` if the wait ends before then, or if the
/// call is expected to stand by.
fn due(policy: &Policy<'_>, until: Until, now: Instant) -> Option<Instant> {
    let due = now.checked_add(LONG_WAIT);
    match until {
        _ if policy.standby.is_some() => None,
        Until::FirstAttempt => None,
        Until::Deadline(end) => due.filter(|due| *due < end),
        Until::Forever => due,
    }
}

/// Awaits an acquisition, and logs once if it is still pending after [`LONG_WAIT`].
pub(super) fn logged<F: Future>(
    mut work: Pin<&mut F>,
    context: &Context,
    policy: &Policy<'_>,
    until: Until,
    started: Instant,
) -> impl Future<Output = F::Output> + Unpin {
    let mut due = due(policy, until, started);
    poll_fn(move |cx| {
        let poll = work.as_mut().poll(cx);
        if poll.is_pending() && due.take_if(|due| *due <= context.now()).is_some() {
            log(policy.lock.name);
        }
        poll
    })
}

/// Waits for the turn in the local queue, with a timer that wakes the task so that [`logged`] can report a long wait.
pub(super) fn turn(
    mut position: QueuePosition,
    policy: &Policy<'_>,
    until: Until,
    now: Instant,
) -> impl Future<Output = Result<NextTurn, NotAcquired>> {
    // This is not an `async fn`, whose future would store all arguments and a second copy of `position`.
    let due = due(policy, until, now);
    async move {
        if let Some(due) = due
            && let Ok(turn) = timeout_at(due.into(), &mut position).await
        {
            return turn;
        }
        position.wait(until).await
    }
}

fn log(name: &'static str) {
    if let Some(left_out) = CALL_LINES.may_log(name, "long wait") {
        log!(
            info,
            name,
            left_out,
            "still waiting for a lock after 10 seconds"
        );
    }
}
