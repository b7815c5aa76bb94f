//! A mock node with two shards, each with its own queue, speed and distance.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use crate::node::{
    Action, Answer, Deadline, ForceReleaseRequest, Holder, KeyState, Lag, LagMeter, Node,
    NodeCommand, Pending, ReplyTo, ShardId, VotingState, WaiterId, Watched,
};

pub(super) const NODE_TIMEOUT: Duration = Duration::from_millis(250);

/// Keys that start with this are on the second shard.
pub(super) const OTHER_SHARD: &str = "other:";

#[derive(Debug)]
pub(super) struct Server {
    name: Arc<str>,
    pub(super) shards: [Arc<Shard>; 2],
}

#[derive(Debug)]
pub(super) struct Shard {
    lag: LagMeter,
    pub(super) state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    /// How long the server works on each request.
    pub(super) cost: Duration,
    pub(super) distance: Duration,
    /// When the server will have executed all requests so far. A later time pauses it.
    pub(super) free_at: Instant,
    pub(super) acquires: Vec<Arc<str>>,
}

impl Server {
    pub(super) fn new(number: usize) -> Arc<Self> {
        let shard = |_| Shard {
            lag: LagMeter::new(NODE_TIMEOUT),
            state: Mutex::new(State {
                cost: Duration::ZERO,
                distance: Duration::from_millis(1),
                free_at: Instant::now(),
                acquires: Vec::new(),
            }),
        };
        Arc::new(Self {
            name: number.to_string().into(),
            shards: std::array::from_fn(shard).map(Arc::new),
        })
    }
}

impl Node for Server {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        if let Err(error) = request.begin_send(reply.node()) {
            return reply.send(Err(error));
        }
        let ShardId(index) = self.shard("", &request.owner.key);
        let shard = Arc::clone(&self.shards[usize::from(index)]);
        shard.lag.record_request(Instant::now().into_std());
        let mut state = shard.state.lock().unwrap();
        state.free_at = state.free_at.max(Instant::now()) + state.cost;
        if let Action::Acquire { .. } = request.action {
            state.acquires.push(Arc::clone(&request.owner.key));
        }
        let arrives = state.free_at + state.distance;
        drop(state);
        let answer = match request.action {
            Action::Release { .. } => Answer::Released { others_wait: false },
            _ => Answer::granted(0),
        };
        let deadline = request.deadline;
        tokio::spawn(async move {
            let is_late = timeout_at(deadline.at(), sleep_until(arrives))
                .await
                .is_err();
            if is_late {
                reply.send(Err(deadline.missed()));
                sleep_until(arrives).await;
                shard.lag.record_response(Instant::now().into_std());
            } else {
                shard.lag.record_response(Instant::now().into_std());
                reply.send(Ok(answer));
            }
        });
    }

    fn shard(&self, _: &str, key: &str) -> ShardId {
        ShardId(key.starts_with(OTHER_SHARD).into())
    }

    fn lag(&self, ShardId(index): ShardId) -> Option<Lag> {
        Some(self.shards[usize::from(index)].lag.read())
    }

    not_used!();
}
