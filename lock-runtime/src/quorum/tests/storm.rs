//! Tests many clients that request a lock at the same moment, over connections with random delays.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::{Fences, Quorum, Strategy, longest_attempt};
use super::plain_lock;
use crate::context::Context;
use crate::key::LockKey;
use crate::node::{
    Action, Answer, Deadline, ForceReleaseRequest, Holder, KeyState, MemoryNode, Node, NodeCommand,
    Ownership, Pending, ReplyTo, VotingState, WaiterId, Watched,
};
use crate::runtime::Runtime;
use crate::token::Tokens;
use crate::util::time::between;

const NODE_TIMEOUT: Duration = Duration::from_millis(250);

const TTL: Duration = Duration::from_mins(1);

/// A simulated connection that adds random delays or, with `is_silent`, lets every request time out.
#[derive(Debug)]
struct SlowNode {
    node: Arc<MemoryNode>,
    is_silent: bool,
    /// The arrival time of the latest request, which the next one must not overtake.
    last: Mutex<Option<Instant>>,
}

impl SlowNode {
    fn to(node: &Arc<MemoryNode>, is_silent: bool) -> Arc<dyn Node> {
        Arc::new(Self {
            node: Arc::clone(node),
            is_silent,
            last: Mutex::default(),
        })
    }
}

impl Node for SlowNode {
    fn name(&self) -> &Arc<str> {
        self.node.name()
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        if let Err(error) = request.begin_send(reply.node()) {
            return reply.send(Err(error));
        }
        let delay = || between(Duration::from_millis(1), Duration::from_millis(10));
        let arrives = {
            let mut last = self.last.lock().expect("no panic");
            let arrives = (Instant::now() + delay()).max(last.unwrap_or_else(Instant::now));
            *last = Some(arrives);
            arrives
        };
        // Copy the ownership, so that the request is still executed if its round ends before it arrives.
        let owner = Ownership::new(Arc::clone(&request.owner.key), request.owner.token.clone());
        let request = NodeCommand::new(&owner, request.action.clone(), request.deadline);
        let node = Arc::clone(&self.node);
        let is_silent = self.is_silent;
        tokio::spawn(async move {
            if is_silent {
                sleep_until(request.deadline.at()).await;
                return reply.send(Err(request.deadline.missed()));
            }
            sleep_until(arrives).await;
            let (answered, answer) = ReplyTo::future(0);
            node.send(&request, answered);
            let answer = answer.await.expect("an embedded node answers");
            sleep(delay()).await;
            reply.send(answer);
        });
    }

    not_used!();
}

fn client(nodes: &[Arc<MemoryNode>], silent: Option<usize>) -> Arc<Quorum> {
    let nodes = nodes.iter().enumerate();
    Arc::new(Quorum::new(
        nodes
            .map(|(position, node)| SlowNode::to(node, silent == Some(position)))
            .collect(),
        NODE_TIMEOUT,
        Fences::default(),
        Context::new("", crate::config::DEFAULT_MAX_TTL, Runtime::of_caller()),
    ))
}

/// Takes the lock on one node and never releases it, like a client that has crashed.
async fn crash(key: &str, node: &Arc<MemoryNode>) {
    let token = Tokens::default().fresh(None).expect("random bytes");
    let action = Action::Acquire {
        ttl: TTL,
        fence: None,
        lookup: None,
    };
    let owner = Ownership::new(key.into(), token);
    let (reply, voted) = ReplyTo::future(0);
    node.send(
        &NodeCommand::new(&owner, action, Deadline::within(NODE_TIMEOUT)),
        reply,
    );
    assert_eq!(voted.await, Ok(Ok(Answer::granted(0))));
}

/// Lets the clients race for a new key in each round. Returns how many rounds had no winner, and how many had several.
async fn storm(nodes: usize, clients: usize, rounds: usize, with_crash: bool) -> (usize, usize) {
    let nodes: Vec<_> = (0..nodes).map(|_| Arc::new(MemoryNode::new())).collect();
    let clients: Vec<_> = (0..clients).map(|_| client(&nodes, None)).collect();
    let mut none = 0;
    let mut several = 0;
    for round in 0..rounds {
        let name = format!("tick:{round}");
        if with_crash {
            crash(&name, &nodes[clients[0].ranks(&name)[0]]).await;
        }
        let key = LockKey::from(name);
        let asked = clients.iter().map(async |client| {
            client
                .attempt(&plain_lock(&key), Strategy::AllAtOnce)
                .await
                .ok()
        });
        let winners = join_all(asked).await.into_iter().flatten().count();
        none += usize::from(winners == 0);
        several += usize::from(winners > 1);
    }
    (none, several)
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_of_many_gets_the_lock_even_if_a_crashed_client_has_the_first_node() {
        for (nodes, clients) in [(3, 2), (3, 10), (5, 3), (5, 10)] {
            for with_crash in [false, true] {
                let (none, several) = storm(nodes, clients, 200, with_crash).await;
                println!("{nodes} nodes, {clients} clients, crash {with_crash}: no winner {none}");
                assert_eq!(several, 0);
                assert!(
                    none <= 2,
                    "{nodes} nodes, {clients} clients: no winner {none}"
                );
            }
        }
    }
}

/// One unresponsive node and a crashed client's lock on another leave too few nodes for a majority.
#[tokio::test(start_paused = true)]
async fn an_attempt_ends_in_time_even_if_a_node_is_silent_and_another_has_a_stale_vote() {
    let nodes: Vec<_> = (0..3).map(|_| Arc::new(MemoryNode::new())).collect();
    for silent in 0..3 {
        for stale in (0..3).filter(|&stale| stale != silent) {
            let key = format!("{silent}:{stale}");
            crash(&key, &nodes[stale]).await;
            let client = client(&nodes, Some(silent));
            let asked = Instant::now();
            let taken = client
                .attempt(&plain_lock(&key.into()), Strategy::AllAtOnce)
                .await;
            let error = taken.expect_err("too few nodes are free");
            let error = error.into_error(&"k".into());
            assert!(error.is_busy() || error.is_outage(), "{error}");
            let took = asked.elapsed();
            assert!(took <= longest_attempt(NODE_TIMEOUT), "{took:?}");
        }
    }
}
