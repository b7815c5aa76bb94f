//! Runs all connections of a manager in one task. So a request to several nodes wakes the thread of the manager only
//! once. All other work gets a task of its own, such as a request that cannot be queued at once.
//!
//! Tokio limits how much a task does in one turn. The connections must not share this budget with each other, or with
//! waiting requests, because some of them would never get a turn. So each connection limits its own turn.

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
    /// The task ends with the last connection.
    pub(crate) fn new() -> (Self, impl Future<Output = ()> + Send) {
        // It is emptied at once. Each connection adds one entry, and so does each request, until its deadline.
        let (sender, mut added) = mpsc::unbounded_channel();
        let mut running = FuturesUnordered::<Work>::new();
        let run = poll_fn(move |context| {
            let is_open = loop {
                match added.poll_recv(context) {
                    Poll::Ready(Some(Added::Connection(work))) => running.push(work),
                    Poll::Ready(Some(Added::Task(work))) => drop(tokio::spawn(work)),
                    Poll::Ready(None) => break false,
                    Poll::Pending => break true,
                }
            };
            loop {
                match running.poll_next_unpin(context) {
                    Poll::Ready(Some(())) => {}
                    Poll::Ready(None) if !is_open => return Poll::Ready(()),
                    Poll::Ready(None) | Poll::Pending => return Poll::Pending,
                }
            }
        });
        (Self(sender), run)
    }

    /// Runs a connection. If it is lost or stopped, it is reset. Then commands that have not arrived yet never arrive.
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
                // The manager has ended, and so have all requests.
                Either::Right((Err(_), _)) => None,
            };
            if reason.is_some() {
                evidence.reset_on_drop();
            }
            drop(driver);
            let _ = ended.send(reason.unwrap_or("the manager has ended"));
        };
        // If the task has ended, the work is dropped. This closes the connection and fails its requests.
        let _ = self
            .0
            .send(Added::Connection(Box::pin(unconstrained(work))));
        RunningDriver { stop, reason }
    }

    /// The tasks begin in the order of the calls.
    pub(in crate::node::redis) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // If the task has ended, the work is dropped. This fails its request.
        let _ = self.0.send(Added::Task(Box::pin(work)));
    }
}

/// A connection that is open. Dropping this closes it.
pub(in crate::node::redis) struct RunningDriver {
    stop: oneshot::Sender<()>,
    reason: oneshot::Receiver<&'static str>,
}

impl RunningDriver {
    /// Waits until the connection is closed, and returns why.
    pub(in crate::node::redis) async fn ended(&mut self) -> &'static str {
        (&mut self.reason).await.unwrap_or("connection closed")
    }

    /// Closes the connection, if it is open.
    pub(in crate::node::redis) async fn stop(self) {
        if self.stop.send(()).is_ok() {
            let _ = self.reason.await;
        }
    }
}
