//! The simulated network between clients and servers.
//!
//! A client can run in isolation until its next message arrives, because nothing else affects it. To know that time in
//! advance, the network schedules both the execution of a request and the arrival of its response when the request is
//! sent. A server with a limited rate postpones both ([`service`]).

mod service;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::vec;

use tokio::sync::oneshot;

use super::pipeline::Reply;
use super::recorder::Recorder;
use super::rng::Rng;
use super::scenario::{FAULTS_END, Scenario};
use super::server::{AnswerResult, ServerRequest, Subscription};
use crate::node::watch::Watches;

pub(super) use service::{LimitedRate, Slowdown};

/// The state shared by all parts of a simulated world.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) scenario: Arc<Scenario>,
    network: Mutex<Network>,
}

impl Shared {
    pub(super) fn new(scenario: Scenario) -> Self {
        let scenario = Arc::new(scenario);
        let network = Mutex::new(Network::new(&scenario));
        Self { scenario, network }
    }

    pub(super) fn network(&self) -> MutexGuard<'_, Network> {
        self.network.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that reaches a server, in the incarnation that the client was connected to.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) incarnation: usize,
    pub(super) command: ServerRequest,
    /// The arrival time of the response and the means to deliver it, or `None` if the response is lost.
    pub(super) reply: Option<(u64, Reply)>,
}

#[derive(Debug)]
pub(super) enum Event {
    /// A request joins the queue of a server with a limited rate.
    Enqueue(Request),
    Execute(Request),
    /// The client receives the response to a request, or a connection error.
    Answer {
        client: usize,
        node: usize,
        attempt: u64,
        answer: AnswerResult,
        reply: Reply,
    },
    /// The client is notified that a lock has changed, provided that its connection is still open.
    Notification {
        node: usize,
        subscription: Subscription,
    },
    /// A paused client resumes.
    Resume {
        client: usize,
    },
}

/// The connection of a client to a node.
#[derive(Debug, Default)]
struct Connection {
    /// The connection's sequence number, incremented each time this client connects to this node.
    number: u64,
    /// The incarnation of the server at the other end, or `None` if the connection is closed.
    incarnation: Option<usize>,
    /// The server incarnation that the client knows may vote without waiting for the restart guard.
    granted_vote: Option<usize>,
    breaks_at: Option<u64>,
    /// When the current attempt to connect ends.
    connects_at: Option<u64>,
    last_executed: u64,
    last_answered: u64,
    /// The execution time and response arrival time of each recent request. Completed requests are pruned when another
    /// is added.
    in_flight: Vec<(u64, u64)>,
}

/// The scheduling state of a client.
#[derive(Debug, Default)]
pub(super) struct ClientStatus {
    /// The simulated time up to which the client has run.
    pub(super) now: u64,
    pub(super) is_paused: bool,
    /// The time at which the client was due to stop when it last set its timer.
    pub(super) runs_until: u64,
    pub(super) waker: Option<Waker>,
    /// The arrival times of the messages on their way to the client, earliest first.
    arrivals: Vec<u64>,
    /// The end of the simulation.
    end: u64,
    /// Start and end of the current or next pause.
    pause: Option<(u64, u64)>,
    later_pauses: vec::IntoIter<(u64, u64)>,
}

impl ClientStatus {
    fn new(scenario: &Scenario, client: usize) -> Self {
        let mut status = Self {
            end: scenario.end,
            later_pauses: scenario.pauses[client].clone().into_iter(),
            ..Self::default()
        };
        status.plan_pause(0);
        status
    }

    fn plan_pause(&mut self, now: u64) {
        self.pause = self.later_pauses.find(|(_, end)| *end > now);
    }

    /// Returns the time of the client's next scheduled message or pause, or the end of the simulation.
    fn next_event(&self) -> u64 {
        match (self.arrivals.first(), self.pause) {
            (Some(&arrival), Some((pause, _))) => arrival.min(pause),
            (Some(&at), None) | (None, Some((at, _))) => at,
            (None, None) => self.end,
        }
    }

    fn add_arrival(&mut self, at: u64) {
        let index = self.arrivals.partition_point(|arrival| *arrival <= at);
        self.arrivals.insert(index, at);
    }

    fn remove_arrival(&mut self, at: u64) {
        if let Ok(index) = self.arrivals.binary_search(&at) {
            self.arrivals.remove(index);
        }
    }
}

#[derive(Debug)]
pub(super) struct Network {
    scenario: Arc<Scenario>,
    rng: Rng,
    /// The scheduled events, ordered by time and then by creation.
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    /// The connections, indexed by client and then by node.
    connections: Vec<Vec<Connection>>,
    /// When each server with a limited rate will have executed the requests in its queue.
    busy_until: Vec<u64>,
    /// The total time that servers with a limited rate have spent on requests.
    pub(super) server_time: u64,
    pub(super) clients: Vec<ClientStatus>,
    pub(super) recorder: Recorder,
    /// The watched locks, indexed by client and then by node.
    watches: Vec<Vec<Arc<Watches>>>,
    /// The senders of requests that never get a response. They are kept alive because dropping one would wake its
    /// caller.
    unanswered: Vec<oneshot::Sender<AnswerResult>>,
}

/// The planned fate of one request.
struct Delivery {
    incarnation: usize,
    /// When the server executes the request, or `None` if it never does.
    executed_at: Option<u64>,
    /// When the client receives the response or an error, or `None` if it receives neither.
    reply_at: Option<u64>,
    has_answer: bool,
}

enum ConnectionFault {
    /// The server executes the request. The response is lost, but the connection stays open.
    AnswerLost,
    /// The connection breaks after the request is executed, but before the response arrives.
    BreaksAfterExecution,
    /// The connection breaks, and the server never gets the request.
    RequestLost,
    /// The connection breaks. The server executes the request much later.
    ExecutedLate,
}

pub(super) enum ConnectResult {
    Connected {
        incarnation: usize,
    },
    Refused,
    /// The connection attempt is in progress until this time.
    Pending(u64),
}

impl Network {
    fn new(scenario: &Arc<Scenario>) -> Self {
        let (clients, nodes) = (scenario.clients, scenario.nodes);
        Self {
            scenario: Arc::clone(scenario),
            rng: Rng::new(scenario.seed, 2),
            events: BTreeMap::new(),
            event_count: 0,
            busy_until: vec![0; nodes],
            server_time: 0,
            connections: (0..clients)
                .map(|_| (0..nodes).map(|_| Connection::default()).collect())
                .collect(),
            clients: (0..clients)
                .map(|client| ClientStatus::new(scenario, client))
                .collect(),
            recorder: Recorder::default(),
            watches: (0..clients)
                .map(|_| (0..nodes).map(|_| Arc::default()).collect())
                .collect(),
            unanswered: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, at: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((at, self.event_count), event);
    }

    pub(super) fn pop(&mut self) -> Option<(u64, Event)> {
        let ((at, _), event) = self.events.pop_first()?;
        Some((at, event))
    }

    /// Returns the client whose clock is furthest behind, among those that can run before the next event is handled.
    pub(super) fn next_client(&self) -> Option<usize> {
        let can_run = |client: &usize| {
            let status = &self.clients[*client];
            let pauses_now = status.pause.is_some_and(|(start, _)| start <= status.now);
            !status.is_paused
                && status.now < status.end
                && (pauses_now || status.now < self.can_run_until(*client))
        };
        let clients = (0..self.clients.len()).filter(can_run);
        clients.min_by_key(|client| self.clients[*client].now)
    }

    /// Returns the time up to which the client can run without receiving a message or being paused.
    pub(super) fn can_run_until(&self, client: usize) -> u64 {
        let planned = self.clients[client].next_event();
        self.next_notification(client)
            .map_or(planned, |report| report.min(planned))
    }

    /// Returns the earliest time at which the client could receive a change notification that is not scheduled yet, or
    /// `None` if it watches no lock or nothing could cause one.
    ///
    /// A release takes at least a millisecond to reach the server, and the notification takes another. Only clients
    /// that can run before their next event can send a new release.
    fn next_notification(&self, client: usize) -> Option<u64> {
        if self.watches[client].iter().all(|node| node.is_empty()) {
            return None;
        }
        let after_next_event = self.events.keys().next().map(|(at, _)| at + 1);
        let others = self.clients.iter().enumerate();
        let after_new_requests = others
            .filter(|(other, status)| {
                *other != client && !status.is_paused && status.now < status.next_event()
            })
            .map(|(_, status)| status.now + 2);
        after_next_event.into_iter().chain(after_new_requests).min()
    }

    /// Records that the client has run up to `now`. If a pause starts at this point, returns the time at which it ends.
    pub(super) fn stopped(&mut self, client: usize, now: u64) -> Option<u64> {
        let status = &mut self.clients[client];
        status.now = now;
        let pause = status
            .pause
            .filter(|(start, _)| *start <= now && now < status.end);
        status.is_paused = pause.is_some();
        let (_, end) = pause?;
        let end = end.max(now + 1);
        status.plan_pause(end);
        Some(end)
    }

    pub(super) fn watches(&self, client: usize, node: usize) -> &Arc<Watches> {
        &self.watches[client][node]
    }

    pub(super) fn connection_number(&self, client: usize, node: usize) -> u64 {
        self.connections[client][node].number
    }

    /// Schedules a change notification. It arrives after the responses to earlier requests, and before those to later
    /// ones.
    pub(super) fn send_notification(&mut self, now: u64, node: usize, subscription: Subscription) {
        let delay = self.delay(now);
        let client = subscription.client;
        let connection = &mut self.connections[client][node];
        if connection.number != subscription.connection {
            return;
        }
        let (earlier, later): (Vec<_>, Vec<_>) = connection
            .in_flight
            .iter()
            .partition(|(executed, _)| *executed <= now);
        let earlier = earlier.iter().map(|(_, answered)| *answered).max();
        let later = later.iter().map(|(_, answered)| *answered).min();
        let at = (now + delay)
            .max(earlier.unwrap_or(0))
            .min(later.unwrap_or(u64::MAX))
            .max(now + 1);
        connection.last_answered = connection.last_answered.max(at);
        self.clients[client].add_arrival(at);
        self.recorder
            .note(now, client, Some(node), "is sent a report", 0, at);
        self.push(at, Event::Notification { node, subscription });
    }

    pub(super) fn deliver_notification(
        &mut self,
        now: u64,
        node: usize,
        subscription: &Subscription,
    ) {
        let client = subscription.client;
        self.clients[client].remove_arrival(now);
        let connection = &self.connections[client][node];
        let is_connected = connection.number == subscription.connection
            && connection.incarnation == self.scenario.incarnation(node, now)
            && connection.breaks_at.is_none_or(|breaks| breaks > now)
            && !self.scenario.is_partitioned(client, node, now);
        if is_connected {
            self.record_message(now, client, node, "receives a report", 0);
            self.watches[client][node].changed(&subscription.key);
        }
    }

    pub(super) fn deliver_answer(
        &mut self,
        now: u64,
        client: usize,
        node: usize,
        attempt: u64,
        answer: &AnswerResult,
    ) {
        self.clients[client].remove_arrival(now);
        let what = match answer {
            Ok(_) => "receives an answer",
            Err(_) => "receives an error",
        };
        self.record_message(now, client, node, what, attempt);
    }

    fn record_message(
        &mut self,
        now: u64,
        client: usize,
        node: usize,
        what: &'static str,
        attempt: u64,
    ) {
        if !self.clients[client].is_paused {
            self.recorder.message_received(client, now);
        }
        self.recorder
            .note(now, client, Some(node), what, attempt, 0);
    }

    /// Returns the server's incarnation if the client's connection to the node still appears to work.
    pub(super) fn connected_to(&self, client: usize, node: usize, now: u64) -> Option<usize> {
        let connection = &self.connections[client][node];
        let is_broken = connection.breaks_at.is_some_and(|breaks| breaks <= now);
        let running = self.scenario.incarnation(node, now);
        running.filter(|_| !is_broken && running == connection.incarnation)
    }

    /// Starts or polls an attempt to connect, unless the client is connected to the node.
    pub(super) fn connect(&mut self, client: usize, node: usize, now: u64) -> ConnectResult {
        if let Some(incarnation) = self.connected_to(client, node, now) {
            return ConnectResult::Connected { incarnation };
        }
        let connection = &mut self.connections[client][node];
        let running = self.scenario.incarnation(node, now);
        connection.incarnation = None;
        let connects_at = *connection
            .connects_at
            .get_or_insert_with(|| now + self.rng.between(1, 15));
        if connects_at > now {
            return ConnectResult::Pending(connects_at);
        }
        let reached = running.filter(|_| !self.scenario.is_partitioned(client, node, now));
        *connection = Connection {
            number: connection.number + u64::from(reached.is_some()),
            incarnation: reached,
            granted_vote: connection.granted_vote,
            last_executed: now,
            ..Connection::default()
        };
        let Some(incarnation) = reached else {
            return ConnectResult::Refused;
        };
        // Notifications may have been lost with the previous connection.
        self.watches[client][node].all_changed();
        ConnectResult::Connected { incarnation }
    }

    /// Returns how much longer the node abstains as far as the client knows, or `None` if its vote counts.
    pub(super) fn abstains(
        &self,
        client: usize,
        node: usize,
        incarnation: usize,
        now: u64,
    ) -> Option<u64> {
        let votes_from = self.scenario.incarnations[node][incarnation].votes_from;
        let is_granted = self.connections[client][node].granted_vote == Some(incarnation);
        (!is_granted && votes_from > now).then(|| votes_from - now)
    }

    pub(super) fn vote_granted(&mut self, client: usize, node: usize, incarnation: usize) {
        self.connections[client][node].granted_vote = Some(incarnation);
    }

    pub(super) fn send(
        &mut self,
        client: usize,
        node: usize,
        now: u64,
        request: ServerRequest,
        reply: Reply,
    ) {
        let delivery = self.plan_delivery(client, node, now);
        let attempt = self.recorder.sent(client, now, &request);
        let executed_at = delivery.executed_at.unwrap_or(0);
        self.recorder.note(
            now,
            client,
            Some(node),
            request.name(),
            attempt,
            executed_at,
        );
        if let Some(at) = delivery.reply_at {
            self.clients[client].add_arrival(at);
        }

        let mut reply = Some(reply);
        if let Some(at) = delivery.executed_at {
            let answered_at = delivery.reply_at.filter(|_| delivery.has_answer);
            let request = Request {
                client,
                node,
                incarnation: delivery.incarnation,
                command: request,
                reply: answered_at.and_then(|at| Some((at, reply.take()?))),
            };
            let event = match self.scenario.limited_rate {
                Some(_) => Event::Enqueue(request),
                None => Event::Execute(request),
            };
            self.push(at, event);
        }
        match (reply, delivery.reply_at) {
            (Some(reply), Some(at)) => {
                let closed = Event::Answer {
                    client,
                    node,
                    attempt,
                    answer: Err(crate::node::NodeError::Disconnected(
                        "connection closed".into(),
                    )),
                    reply,
                };
                self.push(at, closed);
            }
            (Some(reply), None) => self.unanswered.push(reply.lose()),
            (None, _) => {}
        }
        self.pause_at_random(client, now);
        self.update_timer(client);
    }

    fn plan_delivery(&mut self, client: usize, node: usize, now: u64) -> Delivery {
        let fault = self.connection_fault(now);
        let delay = self.delay(now);
        let answer_delay = self.delay(now) - 1 + self.slowdown(client, now);
        let until_closed = self.rng.between(1, 20);
        let extra_delay = self.rng.between(1, 300);

        let connection = &mut self.connections[client][node];
        let incarnation = connection.incarnation.unwrap_or(0);
        let arrives = connection.last_executed.max(now + delay);
        let (executed_at, reply_at) = match fault {
            None => {
                let answered = connection.last_answered.max(arrives + answer_delay);
                connection.last_answered = answered;
                connection
                    .in_flight
                    .retain(|(_, answered)| *answered >= now);
                connection.in_flight.push((arrives, answered));
                (Some(arrives), Some(answered))
            }
            Some(ConnectionFault::AnswerLost) => (Some(arrives), None),
            Some(ConnectionFault::BreaksAfterExecution) => {
                connection.breaks_at = Some(arrives + until_closed);
                (Some(arrives), connection.breaks_at)
            }
            Some(ConnectionFault::RequestLost) => {
                connection.breaks_at = Some(now);
                (None, Some(now + until_closed))
            }
            Some(ConnectionFault::ExecutedLate) => {
                connection.breaks_at = Some(now);
                (Some(arrives + extra_delay), Some(now + until_closed))
            }
        };
        let breaks_first = matches!(
            fault,
            Some(ConnectionFault::RequestLost | ConnectionFault::ExecutedLate)
        );
        if !breaks_first {
            connection.last_executed = arrives;
        }
        let is_partitioned = |at| self.scenario.is_partitioned(client, node, at);
        let crashes_at = self.scenario.incarnations[node][incarnation].to;
        let executed_at = executed_at.filter(|at| !is_partitioned(now) && *at < crashes_at);
        let reply_at = match executed_at {
            Some(_) => reply_at,
            // The connection closes when the server crashes.
            None => reply_at.map(|at| at.min(crashes_at).max(now + 1)),
        };
        Delivery {
            incarnation,
            executed_at,
            reply_at: reply_at.filter(|at| !is_partitioned(now) && !is_partitioned(*at)),
            has_answer: fault.is_none() && executed_at.is_some(),
        }
    }

    fn pause_at_random(&mut self, client: usize, now: u64) {
        let rarity = self.scenario.random_pauses;
        if rarity > 0 && now < FAULTS_END && self.rng.one_in(rarity) {
            let end = (now + self.rng.between(1, 1_000)).min(FAULTS_END);
            self.clients[client].pause = Some((now, end));
        }
    }

    /// Wakes the client so that it resets its timer, if it now has to stop earlier than planned.
    fn update_timer(&self, client: usize) {
        let status = &self.clients[client];
        if self.can_run_until(client) < status.runs_until
            && let Some(waker) = &status.waker
        {
            waker.wake_by_ref();
        }
    }

    fn connection_fault(&mut self, now: u64) -> Option<ConnectionFault> {
        let rarity = self.scenario.connection_faults;
        if rarity == 0 || now >= FAULTS_END || !self.rng.one_in(rarity) {
            return None;
        }
        Some(match self.rng.index(4) {
            0 => ConnectionFault::AnswerLost,
            1 => ConnectionFault::BreaksAfterExecution,
            2 => ConnectionFault::RequestLost,
            _ => ConnectionFault::ExecutedLate,
        })
    }

    /// Returns a random network delay. It is at least one millisecond, or else a message could arrive at a time that
    /// its client has already passed.
    fn delay(&mut self, now: u64) -> u64 {
        let max = match self.rng.index(100) {
            _ if now >= self.scenario.long_delays_end => 5,
            0..80 => 5,
            80..97 => 40,
            _ => 400,
        };
        self.rng.between(1, max)
    }
}
