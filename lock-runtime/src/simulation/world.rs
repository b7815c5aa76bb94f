//! Runs one simulated world.

use std::pin::Pin;
use std::sync::Arc;

use super::client::Client;
use super::clock::Clock;
use super::coverage::{Coverage, Situation};
use super::network::{Event, Request, Shared};
use super::recorder::Entry;
use super::scenario::{FAULTS_END, Mutant, Scenario};
use super::server::{AnswerResult, Server, ServerAnswer, ServerRequest, ServerTime};
use super::workload;
use crate::node::StoredValue;
use crate::node::{Action, Answer};
use crate::telemetry::VANISHED;
use crate::util::random;

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) scenario: Arc<Scenario>,
    /// A description of each guarantee violation that was found.
    pub(super) violations: Vec<String>,
    pub(super) coverage: Coverage,
    pub(super) log: Vec<Entry>,
}

/// A worker of a client. It must add itself to the recorder's finished workers when it ends.
pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(super) fn run(seed: u64, mutant: Option<Mutant>) -> Outcome {
    run_with(Scenario::new(seed, mutant), workload::workers)
}

/// Runs a world in which `workers` creates the workers of each client.
pub(super) fn run_with(
    scenario: Scenario,
    workers: impl Fn(usize, Clock, &Arc<Shared>) -> Vec<Task>,
) -> Outcome {
    let _seeded = random::seeded(scenario.seed);
    World::new(scenario, workers).run()
}

struct World {
    shared: Arc<Shared>,
    clients: Vec<Client>,
    servers: Vec<Server>,
    time: ServerTime,
}

impl World {
    fn new(scenario: Scenario, workers: impl Fn(usize, Clock, &Arc<Shared>) -> Vec<Task>) -> Self {
        let shared = Arc::new(Shared::new(scenario));
        let scenario = &shared.scenario;
        Self {
            clients: (0..scenario.clients)
                .map(|number| Client::new(number, &shared, |clock| workers(number, clock, &shared)))
                .collect(),
            servers: (0..scenario.nodes)
                .map(|number| Server::new(scenario, number))
                .collect(),
            time: ServerTime::new(),
            shared,
        }
    }

    fn run(mut self) -> Outcome {
        loop {
            while let Some((client, now)) = self.next_client() {
                self.run_client(client, now);
            }
            let Some((at, event)) = self.shared.network().pop() else {
                break;
            };
            self.handle(at, event);
            if self.shared.network().has_collapsed(at) {
                break;
            }
        }
        self.end()
    }

    fn next_client(&self) -> Option<(usize, u64)> {
        let network = self.shared.network();
        let client = network.next_client()?;
        Some((client, network.clients[client].now))
    }

    fn run_client(&mut self, client: usize, from: u64) {
        let now = self.clients[client].run(from);
        let mut network = self.shared.network();
        let Some(end) = network.stopped(client, now) else {
            return;
        };
        let recorder = &mut network.recorder;
        let expires = recorder.expires_during(client, now, end);
        recorder
            .coverage
            .add(Situation::PausedPastExpiry, u64::from(expires));
        recorder.note(now, client, None, "is paused", 0, end);
        network.push(end, Event::Resume { client });
    }

    fn handle(&mut self, now: u64, event: Event) {
        match event {
            Event::Enqueue(request) => self.shared.network().enqueue(now, request),
            Event::Execute(Request {
                client,
                node,
                incarnation,
                command: request,
                reply,
            }) => {
                let answer = self.execute(now, client, node, incarnation, &request);
                if let Some((at, reply)) = reply {
                    let mut network = self.shared.network();
                    let answer = Event::Answer {
                        client,
                        node,
                        attempt: network.recorder.attempt_number(request.token()),
                        answer,
                        reply,
                    };
                    network.push(at, answer);
                }
            }
            Event::Answer {
                client,
                node,
                attempt,
                answer,
                reply,
            } => {
                let mut network = self.shared.network();
                network.deliver_answer(now, client, node, attempt, &answer);
                reply.send(now, node, answer);
            }
            Event::Notification { node, subscription } => {
                let mut network = self.shared.network();
                network.deliver_notification(now, node, &subscription);
            }
            Event::Resume { client } => {
                let mut network = self.shared.network();
                network.recorder.note(now, client, None, "resumes", 0, 0);
                // The client now reads the messages that arrived while it was paused.
                network.recorder.message_received(client, now);
                drop(network);
                self.run_client(client, now);
            }
        }
    }

    fn execute(
        &mut self,
        now: u64,
        client: usize,
        node: usize,
        incarnation: usize,
        request: &ServerRequest,
    ) -> AnswerResult {
        let server = &mut self.servers[node];
        let lost_data = server.restart(incarnation);
        let answer = self.time.at(now, || server.execute(client, now, request));

        let mut network = self.shared.network();
        let recorder = &mut network.recorder;
        if let (Ok(ServerAnswer::Lock(Answer::Granted { .. })), Some(token)) =
            (&answer, request.token())
        {
            recorder.granted(token, now);
        }
        if let ServerRequest::Lock(request) = request
            && let Action::Release {
                record: Some(StoredValue::Run(last_run)),
                ..
            } = &request.action
            && last_run.record.was_cleared()
        {
            let fence = last_run.record.order.token;
            recorder.jobs.cleared(&request.owner.key, fence);
        }
        let votes = self.shared.scenario.incarnations[node][incarnation].votes_from <= now;
        if let ServerRequest::Lock(request) = request
            && let Action::Release {
                record: Some(StoredValue::Result(result)),
                is_retry,
                was_held,
                ..
            } = &request.action
        {
            let is_released = matches!(answer, Ok(ServerAnswer::Lock(Answer::Released { .. })));
            let history = recorder
                .results
                .entry(Arc::clone(&request.owner.key))
                .or_default();
            history.released(result, node, now, is_released && votes);
            let is_repeated = result.is_chosen && *is_retry && *was_held;
            recorder
                .coverage
                .add(Situation::ResultRepeated, is_repeated.into());
        }
        if let ServerRequest::Lock(request) = request
            && let Action::Mark { token, .. } = request.action
            && matches!(answer, Ok(ServerAnswer::Lock(Answer::Granted { .. })))
        {
            let history = recorder.results.entry(Arc::clone(&request.owner.key));
            let stored = &mut history.or_default().marks.stored;
            stored.entry(token).or_default().insert(node);
        }
        if server.take_record_delivered()
            && votes
            && let Some(token) = request.token()
        {
            recorder.jobs.note_delivery(token, node, now);
        }
        if lost_data && recorder.is_any_held(now) {
            recorder.coverage.add(Situation::DataLostWhileHeld, 1);
        }
        if self.shared.scenario.incarnations[node][incarnation].votes_from > now {
            recorder.coverage.add(Situation::SentToRestartedNode, 1);
            if matches!(request, ServerRequest::GrantVote) {
                recorder.coverage.add(Situation::VoteGranted, 1);
            }
        }
        let what = answer.as_ref().map_or("fails", ServerAnswer::name);
        let attempt = recorder.attempt_number(request.token());
        recorder.note(now, client, Some(node), what, attempt, incarnation as u64);
        for subscription in server.take_notifications(client) {
            network.send_notification(now, node, subscription);
        }
        server.with_missing_lock(answer)
    }

    fn end(mut self) -> Outcome {
        let scenario = Arc::clone(&self.shared.scenario);
        let mut network = self.shared.network();
        let recorder = &mut network.recorder;
        for (node, server) in self.servers.iter_mut().enumerate() {
            server.restart(scenario.incarnation(node, FAULTS_END).unwrap_or(0));
            for key in 0..scenario.keys {
                let key = scenario.stored_key(key);
                if self.time.at(scenario.end, || server.has_lock(&key)) {
                    let violation = format!("{key} still exists on node {node}");
                    recorder.violations.push(violation);
                }
            }
        }
        let workers: usize = self.clients.iter().map(|client| client.workers).sum();
        if recorder.finished_workers < workers {
            let finished = recorder.finished_workers;
            let violation = format!("only {finished} of {workers} workers have finished");
            recorder.violations.push(violation);
        }
        recorder.check_guarantees(&scenario);
        let reports = VANISHED.take();
        if reports > 0 && scenario.is_within_drift {
            let violation = format!("{reports} calls reported a vanished lock");
            recorder.violations.push(violation);
        }
        for (number, client) in self.clients.into_iter().enumerate() {
            let tasks = client.end();
            if tasks > 0 {
                let violation = format!("{tasks} tasks of client {number} have not ended");
                recorder.violations.push(violation);
            }
        }
        Outcome {
            scenario,
            violations: std::mem::take(&mut recorder.violations),
            coverage: std::mem::take(&mut recorder.coverage),
            log: std::mem::take(&mut recorder.log),
        }
    }
}
