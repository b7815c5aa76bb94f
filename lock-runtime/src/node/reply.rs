//! Delivers the answer to a request.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use super::{Answer, NodeError};
use crate::util::mutex::Locked;

/// Gets the answers of nodes. It is called on the thread that reads them, and must not block.
pub(crate) trait Receive: Send + Sync {
    fn receive(self: Arc<Self>, node: usize, answer: Result<Answer, NodeError>);
}

/// The place for the answer of one node. It always gets one: if this is dropped, the answer is an error.
pub(crate) struct ReplyTo {
    receiver: Option<Arc<dyn Receive>>,
    node: usize,
}

impl ReplyTo {
    pub(crate) fn new(receiver: Arc<dyn Receive>, node: usize) -> Self {
        Self {
            receiver: Some(receiver),
            node,
        }
    }

    /// For an answer that a future waits for.
    pub(crate) fn future(node: usize) -> (Self, oneshot::Receiver<Result<Answer, NodeError>>) {
        let (sender, answer) = oneshot::channel();
        let receiver = Arc::new(Waiting(Mutex::new(Some(sender))));
        (Self::new(receiver, node), answer)
    }

    /// The position of the node.
    pub(crate) fn node(&self) -> usize {
        self.node
    }

    pub(crate) fn send(mut self, answer: Result<Answer, NodeError>) {
        if let Some(receiver) = self.receiver.take() {
            receiver.receive(self.node, answer);
        }
    }
}

impl Drop for ReplyTo {
    fn drop(&mut self) {
        if let Some(receiver) = self.receiver.take() {
            receiver.receive(self.node, Err(NodeError::unreachable("connection closed")));
        }
    }
}

struct Waiting(Mutex<Option<oneshot::Sender<Result<Answer, NodeError>>>>);

impl Receive for Waiting {
    fn receive(self: Arc<Self>, _: usize, answer: Result<Answer, NodeError>) {
        let sender = self.0.locked().take();
        if let Some(sender) = sender {
            // The future may have been dropped.
            let _ = sender.send(answer);
        }
    }
}
