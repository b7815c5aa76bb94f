//! A node as one client sees it. Its connection delays messages, loses them and breaks.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::clock::Clock;
use super::coverage::Situation;
use super::network::{ConnectResult, Shared};
use super::pipeline::Pipeline;
use super::scenario::ALL_NODES_VOTE;
use super::server::{AnswerResult, ServerAnswer, ServerRequest, Subscription};
use crate::node::{
    Action, Answer, Deadline, ForceReleaseRequest, Holder, KeyState, Lag, Node, NodeCommand,
    NodeError, PauseChange, Pending, Position, ReplyTo, ShardId, Survey, VotingState, WaiterId,
    Watched,
};
use crate::util::mutex::Locked;

#[derive(Clone)]
pub(super) struct SimulatedNode {
    name: Arc<str>,
    client: usize,
    node: usize,
    clock: Clock,
    shared: Arc<Shared>,
    pipeline: Arc<Mutex<Pipeline>>,
}

impl fmt::Debug for SimulatedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl SimulatedNode {
    pub(super) fn new(client: usize, node: usize, clock: Clock, shared: &Arc<Shared>) -> Self {
        let node_timeout = Duration::from_millis(shared.scenario.node_timeout);
        Self {
            name: format!("node-{node}").into(),
            client,
            node,
            clock,
            shared: Arc::clone(shared),
            pipeline: Arc::new(Mutex::new(Pipeline::new(clock, node_timeout))),
        }
    }

    /// Returns the pipeline of the current connection.
    fn pipeline(&self) -> MutexGuard<'_, Pipeline> {
        let connection = self
            .shared
            .network()
            .connection_number(self.client, self.node);
        let mut pipeline = self.pipeline.locked();
        pipeline.update(connection);
        pipeline
    }

    /// Waits for a connection. Returns the incarnation of the server.
    async fn connect(&self) -> Result<usize, NodeError> {
        loop {
            let now = self.clock.now();
            let result = self.shared.network().connect(self.client, self.node, now);
            match result {
                ConnectResult::Connected { incarnation } => return Ok(incarnation),
                ConnectResult::Refused => return Err(NodeError::unusable("connection refused")),
                ConnectResult::Pending(until) => sleep_until(self.clock.at(until)).await,
            }
        }
    }

    fn check_vote(&self, incarnation: usize) -> Result<(), NodeError> {
        let now = self.clock.now();
        let network = self.shared.network();
        match network.abstains(self.client, self.node, incarnation, now) {
            Some(remaining) => Err(NodeError::Abstains(Duration::from_millis(remaining))),
            None => Ok(()),
        }
    }

    /// Returns a made-up position among the waiters. In a scenario that simulates a crowded key, the waiter list is
    /// usually full of processes that never take the lock.
    fn position(&self) -> Position {
        let now = self.clock.now();
        if !self.shared.scenario.has_crowd() || now.is_multiple_of(4) {
            return Position::default();
        }
        self.shared
            .network()
            .recorder
            .coverage
            .add(Situation::Crowded, 1);
        Position {
            ahead: Position::LISTED,
            lag: Duration::from_millis(now % 400),
        }
    }

    fn vote_granted(&self, incarnation: usize) {
        let mut network = self.shared.network();
        network.vote_granted(self.client, self.node, incarnation);
    }

    /// Sends a request and waits for the response. Must be called right after [`connect`](Self::connect).
    async fn ask(&self, request: ServerRequest) -> AnswerResult {
        let now = self.clock.now();
        let (reply, answer) = self.pipeline().expect_response(&self.pipeline, &request);
        self.shared
            .network()
            .send(self.client, self.node, now, request, reply);
        let ended = |_| Err(NodeError::unusable("the simulation has ended"));
        answer.await.unwrap_or_else(ended)
    }

    async fn ask_holder(&self, request: ServerRequest) -> Result<Option<Holder>, NodeError> {
        match self.ask(request).await? {
            ServerAnswer::Holder(holder) => Ok(holder),
            other => unexpected(&other),
        }
    }

    /// Returns the response, and uses `reply` only to report a missing lock.
    async fn execute(
        &self,
        request: &Arc<NodeCommand>,
        reply: ReplyTo,
    ) -> Result<Answer, NodeError> {
        let incarnation = self.connect().await?;
        self.pipeline().check_sendable(request)?;
        if matches!(request.action, Action::Acquire { .. } | Action::ReadOwner) {
            self.check_vote(incarnation)?;
        }
        request.begin_send(reply.node())?;
        let connection = || {
            self.shared
                .network()
                .connection_number(self.client, self.node)
        };
        let sent_on = connection();
        let mut response = self.ask(ServerRequest::Lock(Arc::clone(request))).await?;
        if let ServerAnswer::WithoutLock(answer) = response {
            // A real connection delivers nothing once it has been replaced.
            if connection() == sent_on && self.check_vote(incarnation).is_ok() {
                reply.report_missing_lock();
            }
            response = *answer;
        }
        let answer = match response {
            ServerAnswer::Lock(answer) => answer,
            other => unexpected(&other),
        };
        match answer {
            Answer::Held(owner) if request.action != Action::ReadOwner => {
                Ok(Answer::found(&owner.0, &request.owner.token))
            }
            Answer::Granted { .. } if matches!(request.action, Action::Renew { .. }) => {
                // An abstaining server receives renewals too, so that it has the lock once it votes again. Its
                // confirmation does not count yet.
                self.check_vote(incarnation)?;
                Ok(answer)
            }
            Answer::Granted { .. } if matches!(request.action, Action::Mark { .. }) => {
                self.check_vote(incarnation)?;
                Ok(answer)
            }
            Answer::Released { .. }
                if matches!(
                    request.action,
                    Action::Release {
                        record: Some(_),
                        ..
                    }
                ) =>
            {
                // An abstaining server also stores records and results, but its confirmation does not count.
                self.check_vote(incarnation)?;
                Ok(answer)
            }
            answer => Ok(answer),
        }
    }
}

fn unexpected(answer: &ServerAnswer) -> ! {
    unreachable!("the answer does not fit the request: {answer:?}")
}

impl Node for SimulatedNode {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn send(&self, request: &Arc<NodeCommand>, mut reply: ReplyTo) {
        if matches!(request.action, Action::Acquire { .. } | Action::ReadOwner) {
            // Record the start of the attempt now, because the client may be paused before the request is sent.
            let owner = &request.owner;
            let recorder = &mut self.shared.network().recorder;
            recorder.attempt(self.client, &owner.token, &owner.key, self.clock.now());
        }
        let node = self.clone();
        let request = Arc::clone(request);
        let execution = async move {
            let mut answer = pin!(node.execute(&request, reply.relay().future().0));
            let answer = match timeout_at(request.deadline.at(), &mut answer).await {
                Ok(answer) => answer,
                Err(_) if request.counts_late() => {
                    reply.report_timeout(&request);
                    request.last_deadline().limit(answer).await
                }
                Err(_) => Err(request.deadline.missed()),
            };
            if request.is_renewal() && answer.is_ok() && request.deadline.at() < Instant::now() {
                node.shared
                    .network()
                    .recorder
                    .coverage
                    .add(Situation::RenewedLate, 1);
            }
            reply.send(answer);
        };
        // There is no runtime if the client has ended.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(execution);
        }
    }

    fn lag(&self, _: ShardId) -> Lag {
        let now = self.clock.now();
        let incarnation = self
            .shared
            .network()
            .connected_to(self.client, self.node, now);
        match incarnation {
            Some(incarnation) if self.check_vote(incarnation).is_ok() => self.pipeline().lag(),
            // This connection waits for a request, but a real one would have reconnected in the background by now.
            None if now >= ALL_NODES_VOTE => Lag::CaughtUp,
            _ => Lag::Unavailable,
        }
    }

    fn overdue_since(&self, _: ShardId) -> Option<Instant> {
        self.pipeline().overdue_since()
    }

    fn watch(self: Arc<Self>, key: Arc<str>, _: WaiterId, _: Deadline) -> Pending<Watched> {
        Box::pin(async move {
            let incarnation = self.connect().await?;
            self.check_vote(incarnation)?;
            let (watch, connection) = {
                let network = self.shared.network();
                let watches = network.watches(self.client, self.node);
                let connection = network.connection_number(self.client, self.node);
                (watches.watch(&key), connection)
            };
            let subscription = Subscription {
                key,
                client: self.client,
                connection,
            };
            let holder = self.ask_holder(ServerRequest::Watch(subscription)).await?;
            Ok(Watched {
                holder,
                watch: Some(watch),
                position: self.position(),
            })
        })
    }

    fn survey(
        self: Arc<Self>,
        keys: Arc<[Arc<str>]>,
        tracks: bool,
        _: Deadline,
    ) -> Pending<Survey> {
        Box::pin(async move {
            let incarnation = self.connect().await?;
            let (watches, connection) = {
                let mut network = self.shared.network();
                network.recorder.coverage.add(Situation::Surveyed, 1);
                let watches =
                    tracks.then(|| network.watches(self.client, self.node).watch_permits(&keys));
                (watches, network.connection_number(self.client, self.node))
            };
            let subscription = |key| Subscription {
                key,
                client: self.client,
                connection,
            };
            let tracked = keys.iter().filter(|_| tracks).cloned();
            let subscriptions = tracked.map(subscription).collect();
            match self.ask(ServerRequest::Survey(keys, subscriptions)).await? {
                ServerAnswer::Taken(taken) => Ok(Survey {
                    taken,
                    vote: self.check_vote(incarnation),
                    watches: watches.unwrap_or_default(),
                }),
                other => unexpected(&other),
            }
        })
    }

    fn ping(self: Arc<Self>, _: Deadline) -> Pending<()> {
        Box::pin(async move {
            self.connect().await?;
            self.ask(ServerRequest::Ping).await.map(drop)
        })
    }

    fn voting_state(self: Arc<Self>, _: Deadline) -> Pending<VotingState> {
        Box::pin(async move {
            let incarnation = self.connect().await?;
            if self.check_vote(incarnation).is_ok() {
                return Ok(VotingState::Votes);
            }
            let last_vote = match self.ask(ServerRequest::LastVote).await? {
                ServerAnswer::LastVote(incarnation) => incarnation,
                other => unexpected(&other),
            };
            if last_vote == Some(incarnation) {
                self.vote_granted(incarnation);
            }
            Ok(match self.check_vote(incarnation) {
                Err(NodeError::Abstains(remaining)) => VotingState::Abstains {
                    remaining,
                    new: last_vote.is_none().then(|| incarnation.to_string().into()),
                },
                _ => VotingState::Votes,
            })
        })
    }

    fn grant_vote(self: Arc<Self>, expected: Arc<str>, _: Deadline) -> Pending<()> {
        Box::pin(async move {
            let incarnation = self.connect().await?;
            if *expected != *incarnation.to_string() {
                return Err(NodeError::unusable("it has restarted since"));
            }
            self.ask(ServerRequest::GrantVote).await?;
            self.vote_granted(incarnation);
            Ok(())
        })
    }

    fn inspect(self: Arc<Self>, key: Arc<str>, _: Deadline) -> Pending<KeyState> {
        Box::pin(async move {
            self.connect().await?;
            match self.ask(ServerRequest::Inspect(key)).await? {
                ServerAnswer::State(state) => Ok(*state),
                other => unexpected(&other),
            }
        })
    }

    fn pause(
        self: Arc<Self>,
        key: Arc<str>,
        change: PauseChange,
        time: Duration,
        _: Deadline,
    ) -> Pending<Option<Holder>> {
        Box::pin(async move {
            self.connect().await?;
            self.ask_holder(ServerRequest::Pause(key, change, time))
                .await
        })
    }

    fn force_release(
        self: Arc<Self>,
        request: Arc<ForceReleaseRequest>,
    ) -> Pending<Option<Holder>> {
        Box::pin(async move {
            self.connect().await?;
            self.ask_holder(ServerRequest::ForceRelease(request)).await
        })
    }
}
