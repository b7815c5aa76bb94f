//! Delivers a node's response to the sender of the request.

use std::sync::{Arc, Mutex, Weak};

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

    /// See [`ReplyTo::report_missing_lock`].
    fn receive_missing_lock(&self, _node: usize) {}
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
        Relay {
            receiver: None,
            node,
        }
        .future()
    }

    pub(crate) fn relay(&self) -> Relay {
        Relay {
            receiver: self.receiver.clone(),
            node: self.node,
        }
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

    /// Reports that a renewal or release found neither the caller's lock nor its tombstone on a voting node. This comes
    /// before the response, and holds even if that is an error, as when Redis replicas do not confirm the write.
    pub(crate) fn report_missing_lock(&self) {
        if let Some(receiver) = &self.receiver {
            receiver.receive_missing_lock(self.node);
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

/// Creates the handles of a node that checks a response before it delivers it, for example to follow a redirect. They
/// report a missing lock directly to the original receiver.
pub(crate) struct Relay {
    receiver: Option<Arc<dyn Receive>>,
    node: usize,
}

impl Relay {
    /// Like [`ReplyTo::future`].
    pub(crate) fn future(&self) -> (ReplyTo, oneshot::Receiver<Result<Answer, NodeError>>) {
        let (sender, answer) = oneshot::channel();
        let receiver = OneshotReply {
            sender: Mutex::new(Some(sender)),
            original: self.receiver.as_ref().map(Arc::downgrade),
        };
        (ReplyTo::new(Arc::new(receiver), self.node), answer)
    }
}

struct OneshotReply {
    sender: Mutex<Option<oneshot::Sender<Result<Answer, NodeError>>>>,
    /// Weak, because this can stay in a connection's queue after its request has timed out.
    original: Option<Weak<dyn Receive>>,
}

impl Receive for OneshotReply {
    fn receive(self: Arc<Self>, _: usize, answer: Result<Answer, NodeError>) {
        let sender = self.sender.locked().take();
        if let Some(sender) = sender {
            // The future may have been dropped.
            let _ = sender.send(answer);
        }
    }

    fn receive_missing_lock(&self, node: usize) {
        if let Some(original) = self.original.as_ref().and_then(Weak::upgrade) {
            original.receive_missing_lock(node);
        }
    }
}
