//! The requests on one connection that await a response. Like a Redis connection, it keeps track of a request that has
//! timed out, because the server still has to execute it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::clock::Clock;
use super::server::{AnswerResult, ServerRequest};
use crate::node::{Action, Lag, NodeCommand, NodeError, Ownership};
use crate::util::mutex::Locked;

/// A connection is silent after this many times `node_timeout` without an expected response.
const SILENT_TIMEOUTS: u32 = 2;

/// A lost response is given up after this many times `node_timeout`, when a Redis connection would be replaced.
const LOST_TIMEOUTS: u32 = 5;

#[derive(Debug)]
pub(super) struct Pipeline {
    clock: Clock,
    node_timeout: Duration,
    /// The sequence number of the connection that the requests were sent on.
    connection: u64,
    /// Oldest first.
    outstanding: VecDeque<Outstanding>,
    last_id: u64,
    /// When the last response arrived, or when the wait for one began if that is later.
    quiet_since: Instant,
}

#[derive(Debug)]
struct Outstanding {
    id: u64,
    /// Only lock requests have one.
    deadline: Option<Instant>,
    is_lost: bool,
}

/// Delivers the response to one request.
#[derive(Debug)]
pub(super) struct Reply {
    pipeline: Arc<Mutex<Pipeline>>,
    id: u64,
    caller: oneshot::Sender<AnswerResult>,
    /// The owner, if the request is a release that stores nothing.
    released: Option<Arc<Ownership>>,
}

impl Pipeline {
    pub(super) fn new(clock: Clock, node_timeout: Duration) -> Self {
        Self {
            clock,
            node_timeout,
            connection: 0,
            outstanding: VecDeque::new(),
            last_id: 0,
            quiet_since: clock.at(0),
        }
    }

    /// Forgets the outstanding requests if they were sent on an earlier connection, or are stuck behind a lost response.
    pub(super) fn update(&mut self, connection: u64) {
        let is_stuck = self.outstanding.front().is_some_and(|first| first.is_lost)
            && self.is_quiet_for(LOST_TIMEOUTS);
        if is_stuck || self.connection != connection {
            self.connection = connection;
            self.outstanding.clear();
        }
    }

    pub(super) fn lag(&self) -> Lag {
        if self.is_quiet_for(SILENT_TIMEOUTS) {
            Lag::Unavailable
        } else if self.has_overdue() {
            Lag::Behind
        } else {
            Lag::CaughtUp
        }
    }

    /// Fails if a Redis connection would not send the request, because its server is behind or unresponsive.
    pub(super) fn check_sendable(&self, request: &NodeCommand) -> Result<(), NodeError> {
        let is_silent = self.is_quiet_for(SILENT_TIMEOUTS);
        let is_refused = match request.action {
            Action::Acquire { .. } | Action::ReadOwner | Action::Release { is_retry: true, .. } => {
                is_silent || self.has_overdue()
            }
            Action::Renew { .. } | Action::RaiseFence(_) | Action::Mark { .. } => is_silent,
            Action::Release { .. } | Action::Unmark(_) => false,
        };
        if is_refused {
            return Err(NodeError::silent("no answer to an earlier request"));
        }
        Ok(())
    }

    /// Adds a request to the pipeline, which `this` points to. Also returns the channel on which its response arrives.
    pub(super) fn expect_response(
        &mut self,
        this: &Arc<Mutex<Self>>,
        request: &ServerRequest,
    ) -> (Reply, oneshot::Receiver<AnswerResult>) {
        let command = match request {
            ServerRequest::Lock(command) => Some(command),
            _ => None,
        };
        let deadline = command.map(|command| command.deadline.at());
        let release = command
            .filter(|command| matches!(command.action, Action::Release { record: None, .. }));
        let (caller, answer) = oneshot::channel();
        let reply = Reply {
            pipeline: Arc::clone(this),
            id: self.record_request(deadline),
            caller,
            released: release.map(|release| Arc::clone(&release.owner)),
        };
        (reply, answer)
    }

    fn has_overdue(&self) -> bool {
        self.overdue_since().is_some()
    }

    pub(super) fn overdue_since(&self) -> Option<Instant> {
        let mut requests = self.outstanding.iter();
        let first = requests.find_map(|request| request.deadline);
        first.filter(|deadline| *deadline <= Instant::now())
    }

    fn is_quiet_for(&self, timeouts: u32) -> bool {
        !self.outstanding.is_empty() && self.quiet_since.elapsed() >= self.node_timeout * timeouts
    }

    fn record_request(&mut self, deadline: Option<Instant>) -> u64 {
        let now = Instant::now();
        if self.outstanding.is_empty() {
            self.quiet_since = now;
        }
        self.last_id += 1;
        self.outstanding.push_back(Outstanding {
            id: self.last_id,
            deadline,
            is_lost: false,
        });
        self.last_id
    }

    /// Responses arrive in order, so this also ends the wait for earlier ones that were lost.
    fn record_response(&mut self, id: u64, now: u64) {
        let now = self.clock.at(now);
        while self.outstanding.front().is_some_and(|first| first.id <= id) {
            self.outstanding.pop_front();
            self.quiet_since = now;
        }
    }
}

impl Reply {
    pub(super) fn send(self, now: u64, node: usize, answer: AnswerResult) {
        if !matches!(answer, Err(NodeError::Disconnected(_))) {
            self.pipeline.locked().record_response(self.id, now);
        }
        // The caller has timed out, but a release that the node has executed need not be sent again.
        if let Err(Ok(_)) = self.caller.send(answer)
            && let Some(owner) = self.released
        {
            owner.sent_to.clear(node);
        }
    }

    /// Records that no response will arrive, and returns the caller's channel.
    pub(super) fn lose(self) -> oneshot::Sender<AnswerResult> {
        let mut pipeline = self.pipeline.locked();
        let mut requests = pipeline.outstanding.iter_mut();
        if let Some(request) = requests.rfind(|request| request.id == self.id) {
            request.is_lost = true;
        }
        self.caller
    }
}
