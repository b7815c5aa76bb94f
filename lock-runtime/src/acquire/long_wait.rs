//! One log line for a call that has waited long, so that a start that hangs names its lock.
//!
//! The call looks at the clock when it is polled. A call that asks the nodes is polled for each attempt, so it needs no
//! timer. Only a call in the local queue has to be woken.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::time::timeout_at;

use crate::local_queue::{NextTurn, QueuePosition, Until};
use crate::options::LockOptions;
use crate::quorum::NotAcquired;
use crate::runtime::Runtime;
use crate::telemetry::CALL_LINES;

pub(super) const LONG: Duration = Duration::from_secs(10);

/// When a wait that begins now becomes long. `None`: it ends before that, or it is a job that stands by.
fn due(options: &LockOptions, until: Until, now: Instant) -> Option<Instant> {
    let due = now.checked_add(LONG).filter(|_| !options.is_job());
    match until {
        Until::FirstAttempt => None,
        Until::Deadline(end) => due.filter(|due| *due < end),
        Until::Forever => due,
    }
}

/// Awaits the work of a call, and logs once if it takes long.
pub(super) fn logged<F: Future>(
    mut work: Pin<&mut F>,
    runtime: &Runtime,
    options: &LockOptions,
    until: Until,
    started: Instant,
) -> impl Future<Output = F::Output> {
    let mut due = due(options, until, started);
    poll_fn(move |context| {
        let poll = work.as_mut().poll(context);
        if poll.is_pending() && due.take_if(|due| *due <= runtime.now()).is_some() {
            log(options.name);
        }
        poll
    })
}

/// Waits for the turn in the local queue, and wakes the call when that wait becomes long.
pub(super) fn turn(
    mut position: QueuePosition,
    options: &LockOptions,
    until: Until,
    now: Instant,
) -> impl Future<Output = Result<NextTurn, NotAcquired>> {
    // The future of an `async fn` would keep all arguments, and a second copy of the place.
    let due = due(options, until, now);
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
        tracing::info!(name, left_out, "still waiting for a lock after 10 seconds");
    }
}
