//! Tests attempts against mock nodes whose responses the test controls.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::acquire::round::Round;
use super::rules::votes::Decision;
use super::{AcquireRequest, Fences, Quorum, Strategy};
use crate::context::Context;
use crate::key::LockKey;
use crate::node::{
    Action, Answer, Deadline, ForceReleaseRequest, Holder, KeyState, LockOwner, Node, NodeCommand,
    Pending, ReplyTo, VotingState, WaiterId, Watched,
};
use crate::runtime::Runtime;

/// Stubs the `Node` methods that these tests do not exercise.
macro_rules! not_used {
    () => {
        fn voting_state(self: Arc<Self>, _: Deadline) -> Pending<VotingState> {
            Box::pin(async { Ok(VotingState::Votes) })
        }

        not_used!(except voting_state);
    };
    (except voting_state) => {
        fn watch(self: Arc<Self>, _: Arc<str>, _: WaiterId, _: Deadline) -> Pending<Watched> {
            Box::pin(async { Err(crate::node::NodeError::unusable("not used")) })
        }

        fn ping(self: Arc<Self>, _: Deadline) -> Pending<()> {
            Box::pin(async { Ok(()) })
        }

        fn inspect(self: Arc<Self>, _: Arc<str>, _: Deadline) -> Pending<KeyState> {
            Box::pin(async { Err(crate::node::NodeError::unusable("not used")) })
        }

        fn force_release(self: Arc<Self>, _: Arc<ForceReleaseRequest>) -> Pending<Option<Holder>> {
            Box::pin(async { Err(crate::node::NodeError::unusable("not used")) })
        }

        fn grant_vote(self: Arc<Self>, _: Arc<str>, _: Deadline) -> Pending<()> {
            Box::pin(async { Ok(()) })
        }
    };
}

mod admission;
mod bursts;
mod carts;
mod health;
mod majority;
#[cfg(feature = "cron")]
mod retries;
mod storm;
mod vanished;
mod yielding;

const TTL: Duration = Duration::from_secs(30);

/// A mock node that leaves each acquire request pending until the test responds to it.
struct ManualNode {
    name: Arc<str>,
    /// The outstanding acquire requests, oldest first.
    asked: Mutex<Vec<ReplyTo>>,
    released: Mutex<usize>,
}

impl ManualNode {
    fn new(name: &str) -> Arc<Self> {
        Arc::new(Self {
            name: name.into(),
            asked: Mutex::default(),
            released: Mutex::default(),
        })
    }

    fn asked(&self) -> usize {
        self.asked.lock().unwrap().len()
    }

    fn released(&self) -> usize {
        *self.released.lock().unwrap()
    }

    /// Responds to the oldest outstanding request.
    fn answer(&self, answer: Answer) {
        let asked = self.asked.lock().unwrap().remove(0);
        asked.send(Ok(answer));
    }
}

impl fmt::Debug for ManualNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

impl Node for ManualNode {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        match &request.action {
            Action::Acquire { .. } => {
                request.begin_send(reply.node()).expect("wanted");
                self.asked.lock().unwrap().push(reply);
            }
            Action::Release { .. } => {
                *self.released.lock().unwrap() += 1;
                reply.send(Ok(Answer::Released { others_wait: false }));
            }
            _ => reply.send(Ok(Answer::Free)),
        }
    }

    not_used!();
}

fn three() -> ([Arc<ManualNode>; 3], Arc<Quorum>) {
    let nodes = ["a", "b", "c"].map(ManualNode::new);
    let dynamic = nodes
        .iter()
        .map(|node| -> Arc<dyn Node> { Arc::clone(node) as _ });
    let quorum = Quorum::new(
        dynamic.collect(),
        TTL / 2,
        Fences::default(),
        Context::new("", crate::config::DEFAULT_MAX_TTL, Runtime::of_caller()),
    );
    (nodes, Arc::new(quorum))
}

fn rival() -> Answer {
    Answer::Held(LockOwner((*b"a rival").into()))
}

fn plain_lock(key: &LockKey) -> AcquireRequest {
    AcquireRequest::new(key, TTL)
}

/// A node that has not responded may still grant the lock, so its release is sent without waiting for the response.
#[tokio::test]
async fn a_slow_node_is_released_too() {
    let (nodes, quorum) = three();
    let request = plain_lock(&"k".into());
    let mut acquiring = std::pin::pin!(quorum.attempt(&request, Strategy::AllAtOnce));
    assert!(futures_util::poll!(&mut acquiring).is_pending());
    for node in &nodes[..2] {
        node.answer(Answer::granted(0));
    }
    let grant = acquiring.await.expect("two of three");
    let release = grant.release();
    assert_eq!(nodes.each_ref().map(|node| node.released()), [1, 1, 1]);
    release.confirmed().await.expect("by all");
    nodes[2].answer(Answer::granted(0));
}

#[tokio::test]
async fn an_attempt_that_is_dropped_releases_all_nodes() {
    let (nodes, quorum) = three();
    {
        let request = plain_lock(&"k".into());
        let mut acquiring = std::pin::pin!(quorum.attempt(&request, Strategy::AllAtOnce));
        assert!(futures_util::poll!(&mut acquiring).is_pending());
        nodes[0].answer(Answer::granted(0));
        nodes[1].answer(rival());
    }
    assert_eq!(nodes.each_ref().map(|node| node.released()), [1, 1, 1]);
    assert_eq!(quorum.context.lifecycle.grants.count(), 0);
    assert_eq!(quorum.context.lifecycle.releases.count(), 0);
}

/// Otherwise, the response to the first request could be mistaken for the response to the second.
#[tokio::test(start_paused = true)]
async fn a_node_gets_no_second_request_before_it_has_answered() {
    let (nodes, quorum) = three();
    let round = Round::new(&quorum, &plain_lock(&"k".into())).expect("a token");
    round.ask_all();
    {
        let mut deciding = std::pin::pin!(round.wait_for_decision());
        let _ = futures_util::poll!(&mut deciding);
        nodes[0].answer(Answer::granted(0));
        nodes[1].answer(rival());
        assert!(
            futures_util::poll!(&mut deciding).is_pending(),
            "the third node decides"
        );
    }
    round.ask_all();
    let mut deciding = std::pin::pin!(round.wait_for_decision());
    let _ = futures_util::poll!(&mut deciding);
    let asked = nodes.each_ref().map(|node| node.asked());
    assert_eq!(
        asked,
        [0, 1, 1],
        "granted, asked again, still the first request"
    );
    nodes[2].answer(Answer::granted(0));
    assert_eq!(deciding.await, Decision::Granted);
}
