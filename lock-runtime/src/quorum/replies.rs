//! Collects the answers of the nodes to a request. The thread that reads them counts them, and wakes the caller once,
//! when the result is clear.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use smallvec::SmallVec;

use super::rules::votes::{self, Ballot, Decision};
use crate::node::{Answer, Node, NodeCommand, NodeError, Receive, ReplyTo};
use crate::util::mutex::Locked;

/// The answer of one node. `None`: it has not answered yet.
pub(super) type Reply = Option<Result<Answer, NodeError>>;

/// The result of a vote, as soon as it is clear.
pub(super) fn decide(replies: &[Reply]) -> Option<Decision> {
    votes::decide(&replies.iter().map(|reply| {
        Some(match reply.as_ref()? {
            Ok(Answer::Granted { .. }) => Ballot::Granted,
            Ok(Answer::Held(owner)) => Ballot::Held(owner),
            Ok(Answer::Done(_)) => Ballot::Done,
            Ok(Answer::Free) => Ballot::Free,
            _ => Ballot::Failed,
        })
    }))
}

/// The earlier fencing token of each node that granted the lock.
pub(super) fn stored_tokens(replies: &[Reply]) -> Vec<u64> {
    let stored = |reply: &Reply| match reply {
        Some(Ok(Answer::Granted { stored, .. })) => Some(*stored),
        _ => None,
    };
    replies.iter().filter_map(stored).collect()
}

pub(super) fn count(
    replies: &[Reply],
    matches: impl Fn(&Result<Answer, NodeError>) -> bool,
) -> usize {
    let answers = replies.iter().flatten();
    answers.filter(|answer| matches(answer)).count()
}

/// Decides about the answers of a vote.
pub(super) type Count = fn(&[Reply]) -> bool;

/// What the answers are for.
pub(super) trait Collector: Send + Sync + Sized + 'static {
    /// Whether the missing answers can be ignored.
    fn is_enough(&self, replies: &[Reply]) -> bool;

    /// A node has answered.
    fn received(&self, _node: usize, _answer: &Result<Answer, NodeError>) {}

    /// All nodes have answered, or their time is over.
    fn all_answered(_: &Arc<Inbox<Self>>) {}
}

impl Collector for Count {
    fn is_enough(&self, replies: &[Reply]) -> bool {
        self(replies)
    }
}

#[derive(Debug)]
pub(super) struct Inbox<C> {
    pub(super) collector: C,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    replies: SmallVec<[Reply; 5]>,
    /// The nodes that have not answered yet, as bits.
    pending: u64,
    /// The caller, and whether it needs all answers.
    waiting: Option<(Waker, bool)>,
}

impl<C: Collector> Inbox<C> {
    pub(super) fn new(nodes: usize, collector: C) -> Arc<Self> {
        let state = State {
            replies: (0..nodes).map(|_| None).collect(),
            pending: 0,
            waiting: None,
        };
        Arc::new(Self {
            collector,
            state: Mutex::new(state),
        })
    }

    /// Sends a request to the chosen nodes. A node that has not answered the last request gets no second one. Returns
    /// whether any node was chosen.
    pub(super) fn send(
        self: &Arc<Self>,
        nodes: &[Arc<dyn Node>],
        request: &Arc<NodeCommand>,
        chosen: impl Fn(usize, &Reply) -> bool,
    ) -> bool {
        let mut was_sent = false;
        for position in self.expect(chosen) {
            nodes[position].send(request, self.reply_to(position));
            was_sent = true;
        }
        was_sent
    }

    pub(super) fn reply_to(self: &Arc<Self>, node: usize) -> ReplyTo {
        ReplyTo::new(Arc::<Self>::clone(self), node)
    }

    /// Like [`send`](Self::send), but returns the nodes. The caller has to send the request to each of them.
    pub(super) fn expect(
        &self,
        chosen: impl Fn(usize, &Reply) -> bool,
    ) -> impl Iterator<Item = usize> {
        let mut asked = 0_u64;
        let mut state = self.state();
        let pending = state.pending;
        for (position, reply) in state.replies.iter_mut().enumerate() {
            let bit = 1 << position;
            if pending & bit == 0 && chosen(position, reply) {
                *reply = None;
                asked |= bit;
            }
        }
        state.pending |= asked;
        (0..state.replies.len()).filter(move |position| asked & (1 << position) != 0)
    }

    /// Waits until the result is clear.
    pub(super) async fn enough(&self) {
        self.wait(false).await;
    }

    /// Whether the result is clear.
    pub(super) fn is_clear(&self) -> bool {
        let state = self.state();
        state.pending == 0 || self.collector.is_enough(&state.replies)
    }

    /// Waits for all answers.
    pub(super) async fn all(&self) {
        self.wait(true).await;
    }

    async fn wait(&self, needs_all: bool) {
        poll_fn(|context| {
            let mut state = self.state();
            if state.pending == 0 || !needs_all && self.collector.is_enough(&state.replies) {
                return Poll::Ready(());
            }
            state.waiting = Some((context.waker().clone(), needs_all));
            Poll::Pending
        })
        .await;
    }

    /// The answers so far.
    pub(super) fn read<T>(&self, read: impl FnOnce(&[Reply]) -> T) -> T {
        read(&self.state().replies)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}

impl<C: Collector> Receive for Inbox<C> {
    fn receive(self: Arc<Self>, node: usize, answer: Result<Answer, NodeError>) {
        self.collector.received(node, &answer);
        let mut state = self.state();
        state.pending &= !(1 << node);
        state.replies[node] = Some(answer);
        let is_complete = state.pending == 0;
        let is_enough = is_complete || {
            let waits_for_enough = matches!(state.waiting, Some((_, false)));
            waits_for_enough && self.collector.is_enough(&state.replies)
        };
        let waiting = state.waiting.take_if(|_| is_enough);
        drop(state);
        if let Some((waker, _)) = waiting {
            waker.wake();
        }
        if is_complete {
            C::all_answered(&self);
        }
    }
}
