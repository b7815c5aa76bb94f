//! A mock node with two shards, each with its own queue, speed and distance.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::node::{
    Action, Answer, Deadline, ForceReleaseRequest, Holder, KeyState, Lag, Node, NodeCommand,
    NodeError, Pending, ReplyTo, ShardId, VotingState, WaiterId, Watched,
};
use crate::token::{LockOwner, PAUSE};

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
    pub(super) state: Mutex<State>,
    /// Fails the outstanding requests, like a dropped connection.
    pub(super) reset: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// How long the server works on each request.
    pub(super) cost: Duration,
    pub(super) distance: Duration,
    /// When the server will have executed all requests so far. A later time pauses it.
    pub(super) free_at: Instant,
    pub(super) requests: Vec<Arc<NodeCommand>>,
    /// Whether requests fail without reaching the server.
    pub(super) is_down: bool,
    /// Whether an operator has paused every lock.
    pub(super) has_pause: bool,
    /// How many of the next results and in-doubt markers are rejected.
    pub(super) rejections: usize,
    /// The deadlines of the requests that have timed out, and still await their response.
    overdue: VecDeque<Instant>,
}

impl Server {
    pub(super) fn new(number: usize) -> Arc<Self> {
        let shard = |_| Shard {
            state: Mutex::new(State {
                cost: Duration::ZERO,
                distance: Duration::from_millis(1),
                free_at: Instant::now(),
                requests: Vec::new(),
                is_down: false,
                has_pause: false,
                rejections: 0,
                overdue: VecDeque::new(),
            }),
            reset: Notify::new(),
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

    fn send(&self, request: &Arc<NodeCommand>, mut reply: ReplyTo) {
        if let Err(error) = request.begin_send(reply.node()) {
            return reply.send(Err(error));
        }
        let ShardId(index) = self.shard("", &request.owner.key);
        let shard = Arc::clone(&self.shards[usize::from(index)]);
        let mut state = shard.state.lock().unwrap();
        if state.is_down {
            drop(state);
            return reply.send(Err(NodeError::unusable("it is down")));
        }
        state.free_at = state.free_at.max(Instant::now()) + state.cost;
        state.requests.push(Arc::clone(request));
        let arrives = state.free_at + state.distance;
        let answer = match request.action {
            Action::Release {
                record: Some(_), ..
            }
            | Action::Mark { .. }
                if state.rejections > 0 =>
            {
                state.rejections -= 1;
                Answer::NotOurs
            }
            Action::Release { .. } => Answer::Released { others_wait: false },
            _ if state.has_pause => Answer::Held(LockOwner(PAUSE.into())),
            _ => Answer::granted(0),
        };
        drop(state);
        let request = Arc::clone(request);
        tokio::spawn(async move {
            let mut response = pin!(async {
                match timeout_at(arrives, shard.reset.notified()).await {
                    Ok(()) => Err(NodeError::Disconnected("reset".into())),
                    Err(_) => Ok(answer),
                }
            });
            if let Ok(answer) = timeout_at(request.deadline.at(), &mut response).await {
                return reply.send(answer);
            }
            shard
                .state
                .lock()
                .unwrap()
                .overdue
                .push_back(request.deadline.at());
            let reply = if request.counts_late() {
                reply.report_timeout(&request);
                Some(reply)
            } else {
                reply.send(Err(request.deadline.missed()));
                None
            };
            let answer = response.await;
            shard.state.lock().unwrap().overdue.pop_front();
            if let Some(reply) = reply {
                reply.send(answer);
            }
        });
    }

    fn shard(&self, _: &str, key: &str) -> ShardId {
        ShardId(key.starts_with(OTHER_SHARD).into())
    }

    fn lag(&self, ShardId(index): ShardId) -> Lag {
        match *self.shards[usize::from(index)].state.lock().unwrap() {
            State { is_down: true, .. } => Lag::Unavailable,
            State { ref overdue, .. } if overdue.is_empty() => Lag::CaughtUp,
            State { .. } => Lag::Behind,
        }
    }

    fn overdue_since(&self, ShardId(index): ShardId) -> Option<Instant> {
        let state = self.shards[usize::from(index)].state.lock().unwrap();
        state.overdue.front().copied()
    }

    not_used!();
}
