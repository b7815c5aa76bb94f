//! Servers with a limited service rate. Each executes the requests of all clients one at a time, in arrival order.
//!
//! A request's place in the queue is only known when it arrives, because clients run ahead of each other. Until then,
//! its response is scheduled as if the server were idle, which keeps the client from running past the real time.

use std::ops::{Range, RangeInclusive};

use super::{Event, Network, Request};
use crate::node::{Action, NodeError};
use crate::simulation::server::ServerRequest;

/// A queue that takes this long outlasts every lock. It ends the world, because a collapse takes minutes to simulate.
const MAX_BACKLOG: u64 = 8_000;

#[derive(Clone, Debug, Default)]
pub(in crate::simulation) struct LimitedRate {
    /// While all servers are paused, their queues only grow.
    pub(in crate::simulation) pause: Range<u64>,
    pub(in crate::simulation) slowdown: Option<Slowdown>,
}

/// A period in which responses are delayed regardless of the load, as by another application or the network.
#[derive(Clone, Debug)]
pub(in crate::simulation) struct Slowdown {
    pub(in crate::simulation) time: Range<u64>,
    pub(in crate::simulation) delay: RangeInclusive<u64>,
    /// The only client that is affected, or `None` for all.
    pub(in crate::simulation) client: Option<usize>,
}

impl LimitedRate {
    /// Returns when a server finishes a request whose turn comes at `turn`.
    fn finishes_at(&self, turn: u64, request: &ServerRequest) -> u64 {
        let is_paused = self.pause.contains(&turn);
        let start = if is_paused { self.pause.end } else { turn };
        start + cost(request)
    }
}

/// A request's server time: one millisecond for each command, including those that a script usually runs.
fn cost(request: &ServerRequest) -> u64 {
    let ServerRequest::Lock(command) = request else {
        return 1;
    };
    match command.action {
        Action::Acquire {
            lookup: Some(_), ..
        }
        | Action::Release {
            record: Some(_), ..
        }
        | Action::Mark { .. } => 5,
        Action::Acquire { fence: Some(_), .. } | Action::RaiseFence(_) => 4,
        Action::Release { .. } | Action::Renew { .. } | Action::Unmark(_) => 3,
        Action::Acquire { .. } | Action::ReadOwner => 1,
    }
}

impl Network {
    /// Returns the random delay that a [`Slowdown`] adds to the response to a request that is sent now.
    pub(super) fn slowdown(&mut self, sender: usize, now: u64) -> u64 {
        let rate = self.scenario.limited_rate.as_ref();
        match rate.and_then(|rate| rate.slowdown.as_ref()) {
            Some(Slowdown {
                time,
                delay,
                client,
            }) if time.contains(&now) && client.is_none_or(|client| client == sender) => {
                self.rng.between(*delay.start(), *delay.end())
            }
            _ => 0,
        }
    }

    /// Reports a violation and returns `true` if a server is hopelessly behind.
    pub(in crate::simulation) fn has_collapsed(&mut self, now: u64) -> bool {
        let mut servers = self.busy_until.iter();
        let Some(node) = servers.position(|until| *until > now + MAX_BACKLOG) else {
            return false;
        };
        let violation = format!("node {node} is more than {MAX_BACKLOG} ms behind at {now}");
        self.recorder.violations.push(violation);
        true
    }

    /// Queues a request that has reached its server, and postpones its response accordingly.
    pub(in crate::simulation) fn enqueue(&mut self, now: u64, mut request: Request) {
        let (client, node) = (request.client, request.node);
        let rate = self.scenario.limited_rate.as_ref();
        let turn = now.max(self.busy_until[node]);
        let done = rate.map_or(now, |rate| rate.finishes_at(turn, &request.command));
        let crashes_at = self.scenario.incarnations[node][request.incarnation].to;
        self.busy_until[node] = done.min(crashes_at);
        self.server_time += cost(&request.command);

        if let Some((at, _)) = &mut request.reply {
            let planned = *at;
            *at = planned.max(self.busy_until[node] + 1);
            self.clients[client].remove_arrival(planned);
            self.clients[client].add_arrival(*at);
            let mut in_flight = self.connections[client][node].in_flight.iter_mut();
            if let Some(times) = in_flight.find(|times| **times == (now, planned)) {
                *times = (done, *at);
            }
        }
        if done < crashes_at {
            self.push(done, Event::Execute(request));
        } else if let Some((at, reply)) = request.reply {
            let closed = Event::Answer {
                client,
                node,
                attempt: self.recorder.attempt_number(request.command.token()),
                answer: Err(NodeError::Disconnected("connection closed".into())),
                reply,
            };
            self.push(at, closed);
        }
    }
}
