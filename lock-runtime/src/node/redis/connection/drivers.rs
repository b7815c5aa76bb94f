//! Runs all of a manager's connections in one task, so that a request to several nodes wakes the manager's thread only
//! once. Other work, such as a request that cannot be queued immediately, gets its own task.
//!
//! Tokio's cooperative budget limits how much a task does per poll. If the connections shared that budget with each
//! other or with waiting requests, some would starve. Each connection therefore opts out and limits its own work per
//! poll.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;

use super::{Driver, Evidence};

#[derive(Clone, Debug)]
pub(crate) struct Drivers(mpsc::UnboundedSender<Added>);

enum Added {
    Connection(Work),
    Task(Work),
}

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Drivers {
    /// Returns a handle and the task to spawn. The task ends once all handles are dropped and all connections are
    /// closed.
    pub(crate) fn new() -> (Self, impl Future<Output = ()> + Send) {
        // The channel is unbounded, but is drained immediately. Each connection and background task adds one entry, as
        // does each spawned request, which ends at its deadline.
        let (sender, mut added) = mpsc::unbounded_channel();
        let mut running = FuturesUnordered::<Work>::new();
        let run = poll_fn(move |context| {
            // The connections come first, because callers are waiting for their responses.
            while running.poll_next_unpin(context) == Poll::Ready(Some(())) {}
            loop {
                match added.poll_recv(context) {
                    Poll::Ready(Some(Added::Connection(work))) => {
                        running.push(work);
                        context.waker().wake_by_ref();
                    }
                    Poll::Ready(Some(Added::Task(work))) => drop(tokio::spawn(work)),
                    Poll::Ready(None) if running.is_empty() => return Poll::Ready(()),
                    Poll::Ready(None) | Poll::Pending => return Poll::Pending,
                }
            }
        });
        (Self(sender), run)
    }

    /// Runs a connection's driver. If the connection is lost or stopped, its socket is reset to discard undelivered
    /// commands.
    pub(in crate::node::redis) fn run(
        &self,
        mut driver: Driver,
        evidence: Arc<Evidence>,
    ) -> RunningDriver {
        let (stop, stopped) = oneshot::channel();
        let (ended, reason) = oneshot::channel();
        let work = async move {
            let reason = match select(&mut driver, stopped).await {
                Either::Left((reason, _)) => Some(reason),
                Either::Right((Ok(()), _)) => Some("it is not used any more"),
                // The handle was dropped without a call to `stop`, so close without a reset.
                Either::Right((Err(_), _)) => None,
            };
            if reason.is_some() {
                evidence.reset_on_drop();
            }
            drop(driver);
            let _ = ended.send(reason.unwrap_or("the manager has ended"));
        };
        // If the shared task has ended, `work` is dropped, which closes the connection and fails its requests.
        let _ = self
            .0
            .send(Added::Connection(Box::pin(unconstrained(work))));
        RunningDriver { stop, reason }
    }

    /// Spawns `work` as a separate task on the manager's runtime. Tasks are spawned in call order.
    pub(in crate::node::redis) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // If the shared task has ended, `work` is dropped, which fails its request.
        let _ = self.0.send(Added::Task(Box::pin(work)));
    }
}

/// A handle to a running connection. Dropping the handle closes the connection.
pub(in crate::node::redis) struct RunningDriver {
    stop: oneshot::Sender<()>,
    reason: oneshot::Receiver<&'static str>,
}

impl RunningDriver {
    /// Waits until the connection is closed, and returns why.
    pub(in crate::node::redis) async fn ended(&mut self) -> &'static str {
        (&mut self.reason).await.unwrap_or("connection closed")
    }

    /// Resets the connection if it is still open, and waits until its socket is dropped.
    pub(in crate::node::redis) async fn stop(self) {
        if self.stop.send(()).is_ok() {
            let _ = self.reason.await;
        }
    }
}
