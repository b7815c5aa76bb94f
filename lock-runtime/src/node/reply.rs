//! Delivers a node's response to the sender of the request.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::{Answer, NodeCommand, NodeError};
use crate::util::mutex::Locked;

/// A callback for node responses. It must not block, because it can run on the thread that reads the connections.
pub(crate) trait Receive: Send + Sync {
    fn receive(self: Arc<Self>, node: usize, answer: Result<Answer, NodeError>);

    /// Reports a timeout, after which [`receive_late`](Self::receive_late) gets the response or an error.
    fn receive_timeout(self: Arc<Self>, _node: usize, _timeout: NodeError) {}

    fn receive_late(self: Arc<Self>, node: usize, answer: Result<Answer, NodeError>) {
        self.receive(node, answer);
    }
}

/// A one-shot handle for delivering one node's response. Dropping it unused delivers an error, so the receiver is
/// always called.
pub(crate) struct ReplyTo {
    receiver: Option<Arc<dyn Receive>>,
    node: usize,
    has_timed_out: bool,
}

impl ReplyTo {
    pub(crate) fn new(receiver: Arc<dyn Receive>, node: usize) -> Self {
        Self {
            receiver: Some(receiver),
            node,
            has_timed_out: false,
        }
    }

    /// Creates a handle together with a future that resolves to the response.
    pub(crate) fn future(node: usize) -> (Self, oneshot::Receiver<Result<Answer, NodeError>>) {
        let (sender, answer) = oneshot::channel();
        let receiver = Arc::new(OneshotReply(Mutex::new(Some(sender))));
        (Self::new(receiver, node), answer)
    }

    /// The node's index in the list of nodes.
    pub(crate) fn node(&self) -> usize {
        self.node
    }

    /// Reports that a request that [counts late](NodeCommand::counts_late) has missed its deadline. A renewal needs no
    /// report, because it has a timer of its own.
    pub(crate) fn report_timeout(&mut self, request: &NodeCommand) {
        if let Some(receiver) = &self.receiver
            && !request.is_renewal()
        {
            self.has_timed_out = true;
            Arc::clone(receiver).receive_timeout(self.node, request.deadline.missed());
        }
    }

    pub(crate) fn send(mut self, answer: Result<Answer, NodeError>) {
        self.deliver(answer);
    }

    fn deliver(&mut self, answer: Result<Answer, NodeError>) {
        match self.receiver.take() {
            Some(receiver) if self.has_timed_out => receiver.receive_late(self.node, answer),
            Some(receiver) => receiver.receive(self.node, answer),
            None => {}
        }
    }
}

impl Drop for ReplyTo {
    fn drop(&mut self) {
        if self.receiver.is_some() {
            self.deliver(Err(NodeError::unreachable("connection closed")));
        }
    }
}

struct OneshotReply(Mutex<Option<oneshot::Sender<Result<Answer, NodeError>>>>);

impl Receive for OneshotReply {
    fn receive(self: Arc<Self>, _: usize, answer: Result<Answer, NodeError>) {
        let sender = self.0.locked().take();
        if let Some(sender) = sender {
            // The future may have been dropped.
            let _ = sender.send(answer);
        }
    }
}
