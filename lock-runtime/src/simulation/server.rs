//! The server of a simulated node. It is a [`MemoryNode`] that can crash and lose its data, and that has its own clock
//! rate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::clock::Clock;
use super::scenario::{Mutant, OWN_KEY_PREFIX, Scenario};
use crate::node::testing::ask_if_missing;
use crate::node::{
    Action, Answer, Deadline, Fence, ForceReleaseRequest, Holder, KeyState, MemoryNode, Node,
    NodeCommand, NodeError, Ownership, PauseChange, Pending, ReplyTo, StoredValue, Token,
};

#[derive(Clone, Debug)]
pub(super) enum ServerRequest {
    Lock(Arc<NodeCommand>),
    Inspect(Arc<str>),
    /// Reads the lock's holder and subscribes to its next change.
    Watch(Subscription),
    /// Reads the remaining TTL of each key and registers the subscriptions.
    Survey(Arc<[Arc<str>]>, Vec<Subscription>),
    Ping,
    ForceRelease(Arc<ForceReleaseRequest>),
    Pause(Arc<str>, PauseChange, Duration),
    LastVote,
    GrantVote,
}

impl ServerRequest {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Lock(request) => match request.action {
                Action::Acquire { .. } => "acquire",
                Action::Renew { .. } => "renew",
                Action::RaiseFence(_) => "raise fence",
                Action::Release { .. } => "release",
                Action::ReadOwner => "look",
                Action::Mark { .. } => "mark",
                Action::Unmark(_) => "unmark",
            },
            Self::Inspect(_) => "inspect",
            Self::Watch(_) => "watch",
            Self::Survey(..) => "survey",
            Self::Ping => "ping",
            Self::ForceRelease(_) => "force release",
            Self::Pause(_, PauseChange::Set, _) => "pause",
            Self::Pause(_, PauseChange::Shorten, _) => "resume",
            Self::LastVote => "last vote",
            Self::GrantVote => "grant vote",
        }
    }

    pub(super) fn token(&self) -> Option<&Token> {
        match self {
            Self::Lock(request) if request.action != Action::ReadOwner => {
                Some(&request.owner.token)
            }
            _ => None,
        }
    }
}

pub(super) type AnswerResult = Result<ServerAnswer, NodeError>;

#[derive(Clone, Debug)]
pub(super) enum ServerAnswer {
    Lock(Answer),
    /// The response to a renewal or release that did not find the caller's lock.
    WithoutLock(Box<Self>),
    Holder(Option<Holder>),
    Taken(Vec<Option<Duration>>),
    State(Box<KeyState>),
    /// The last incarnation that had a vote, if the server still knows it.
    LastVote(Option<usize>),
    Done,
}

impl ServerAnswer {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Lock(Answer::Granted { .. }) => "granted",
            Self::Lock(Answer::Held(_)) => "held",
            Self::Lock(Answer::Done(_)) => "job is done",
            Self::Lock(Answer::Ahead(_)) => "tick is ahead",
            Self::Lock(Answer::Unreadable) => "unreadable",
            Self::Lock(Answer::Full) => "full",
            Self::Lock(Answer::Free) => "free",
            Self::Lock(Answer::Marked(_)) => "marked",
            Self::Lock(Answer::Released { .. }) => "released",
            Self::Lock(Answer::NotOurs) => "not ours",
            Self::WithoutLock(answer) => answer.name(),
            Self::Holder(Some(_)) => "has a holder",
            Self::Holder(None) => "has no holder",
            Self::Taken(_) => "taken",
            Self::State(_) => "state",
            Self::LastVote(_) => "last vote",
            Self::Done => "done",
        }
    }
}

/// A client's one-shot subscription to the next change of a lock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscription {
    pub(super) key: Arc<str>,
    pub(super) client: usize,
    /// The sequence number of the connection that receives the notification.
    pub(super) connection: u64,
}

/// The clock shared by all servers in a world. Each server simulates its own drift by scaling TTLs.
#[derive(Debug)]
pub(super) struct ServerTime {
    clock: Clock,
    runtime: Runtime,
}

impl ServerTime {
    pub(super) fn new() -> Self {
        let (clock, runtime) = Clock::with_runtime();
        Self { clock, runtime }
    }

    /// Advances the clock to `at` and calls `function`. The clock never moves backwards.
    pub(super) fn at<T>(&self, at: u64, function: impl FnOnce() -> T) -> T {
        let _entered = self.runtime.enter();
        self.clock.advance_to(at);
        function()
    }
}

#[derive(Debug)]
pub(super) struct Server {
    scenario: Arc<Scenario>,
    number: usize,
    memory: Arc<MemoryNode>,
    incarnation: usize,
    /// The last incarnation whose vote counted. The server forgets this when it loses its data.
    last_vote: Option<usize>,
    /// The owner token that each lock was last granted to. Only mutants use it.
    last_owners: BTreeMap<Arc<str>, Token>,
    subscriptions: BTreeSet<Subscription>,
    /// The lock that the last request changed, whose subscribers must be notified. A forced release does not set this.
    changed: Option<Arc<str>>,
    /// Whether the last request delivered a record or result while no other owner held the lock.
    record_delivered: bool,
    /// Whether the last request reported a missing lock.
    lock_was_missing: bool,
    /// A write of a record or result that `Mutant::RecordsAreLate` delays until after the next request of another
    /// owner.
    late_record: Option<Arc<NodeCommand>>,
}

impl Server {
    pub(super) fn new(scenario: &Arc<Scenario>, number: usize) -> Self {
        let votes_at_start = scenario.incarnations[number][0].votes_from == 0;
        Self {
            scenario: Arc::clone(scenario),
            number,
            memory: Arc::new(MemoryNode::new()),
            incarnation: 0,
            last_vote: votes_at_start.then_some(0),
            last_owners: BTreeMap::new(),
            subscriptions: BTreeSet::new(),
            changed: None,
            record_delivered: false,
            lock_was_missing: false,
            late_record: None,
        }
    }

    /// Applies all restarts up to `incarnation`. Returns whether the server lost its data in any of them.
    pub(super) fn restart(&mut self, incarnation: usize) -> bool {
        let mut lost_data = false;
        while self.incarnation < incarnation {
            let ended = self.scenario.incarnations[self.number][self.incarnation];
            if ended.votes_from < ended.to {
                self.last_vote = Some(self.incarnation);
            }
            self.incarnation += 1;
            self.subscriptions.clear();
            if !self.scenario.incarnations[self.number][self.incarnation].keeps_data {
                self.memory = Arc::new(MemoryNode::new());
                self.last_vote = None;
                self.last_owners.clear();
                self.late_record = None;
                lost_data = true;
            }
        }
        lost_data
    }

    /// Executes a client's request. Must be called within [`ServerTime::at`].
    pub(super) fn execute(
        &mut self,
        client: usize,
        at: u64,
        request: &ServerRequest,
    ) -> AnswerResult {
        if self.scenario.incarnations[self.number][self.incarnation].votes_from <= at {
            self.last_vote = Some(self.incarnation);
        }
        match request {
            ServerRequest::Lock(request) => self.lock(client, request).map(ServerAnswer::Lock),
            ServerRequest::Inspect(key) => self.state(key).map(Box::new).map(ServerAnswer::State),
            ServerRequest::Watch(subscription) => {
                self.subscriptions.insert(subscription.clone());
                self.holder(&subscription.key).map(ServerAnswer::Holder)
            }
            ServerRequest::Survey(keys, subscriptions) => {
                self.subscriptions.extend(subscriptions.iter().cloned());
                let hides = self.scenario.has(Mutant::SurveysHideFreePermits);
                let hidden = hides.then_some(Duration::from_secs(1));
                let taken = keys.iter().map(|key| {
                    let remaining = self.holder(key)?.and_then(|holder| holder.remaining);
                    Ok(remaining.or(hidden))
                });
                taken.collect::<Result<_, _>>().map(ServerAnswer::Taken)
            }
            ServerRequest::Ping => Ok(ServerAnswer::Done),
            ServerRequest::ForceRelease(request) => {
                let request = ForceReleaseRequest {
                    key: Arc::clone(&request.key),
                    keep: self.local_ttl(client, request.keep),
                    refused: request.refused.clone(),
                    deadline: no_wait(),
                };
                self.force_release(request).map(ServerAnswer::Holder)
            }
            ServerRequest::Pause(key, change, time) => {
                let is_freed =
                    *change == PauseChange::Shorten && self.scenario.has(Mutant::ResumeFreesTheKey);
                let time = if is_freed {
                    Duration::ZERO
                } else {
                    self.local_ttl(client, *time)
                };
                let paused =
                    Arc::clone(&self.memory).pause(Arc::clone(key), *change, time, no_wait());
                completed(paused).map(ServerAnswer::Holder)
            }
            ServerRequest::LastVote => Ok(ServerAnswer::LastVote(self.last_vote)),
            ServerRequest::GrantVote => {
                self.last_vote = Some(self.incarnation);
                Ok(ServerAnswer::Done)
            }
        }
    }

    /// Scales a TTL by this server's clock rate relative to the client.
    fn local_ttl(&self, client: usize, ttl: Duration) -> Duration {
        if self.scenario.has(Mutant::KeysNeverExpire) {
            return Duration::from_hours(1);
        }
        let rate = self.scenario.clock_rates[client][self.number];
        // Simulate Redis's rounding to milliseconds, which the drift allowance must cover.
        (ttl * u32::try_from(rate).unwrap_or(1_000) / 1_000)
            .saturating_sub(Duration::from_millis(1))
    }

    fn lock(&mut self, client: usize, request: &NodeCommand) -> Result<Answer, NodeError> {
        let key = &request.owner.key;
        let mut token = request.owner.token.clone();
        if let Some(answer) = self.inject_release_fault(request) {
            return answer;
        }
        let record = match &request.action {
            Action::Release {
                record: Some(record),
                ..
            } => self.receive_record(request, record.clone()),
            _ => None,
        };
        let local_ttl = |ttl| self.local_ttl(client, ttl);
        let stores_fences = !self.scenario.has(Mutant::FencesAreNotStored);
        let stored = |fence: &Option<Fence>| fence.clone().filter(|_| stores_fences);
        let action = match &request.action {
            Action::Acquire { ttl, fence, lookup } => Action::Acquire {
                ttl: local_ttl(*ttl),
                fence: stored(fence),
                lookup: *lookup,
            },
            Action::Renew { ttl, fence, .. } => Action::Renew {
                ttl: local_ttl(*ttl),
                fence: stored(fence),
                // The client already checked the real deadline when it sent the request.
                until: Instant::now() + Duration::from_secs(1),
            },
            Action::RaiseFence(_) if !stores_fences => return Ok(Answer::granted(0)),
            Action::Release { .. } if self.scenario.has(Mutant::ReleasesDoNothing) => {
                return Ok(Answer::Released { others_wait: false });
            }
            Action::Release {
                keep,
                was_held,
                is_retry,
                ..
            } => {
                if self.scenario.has(Mutant::ReleasesIgnoreTheOwner)
                    && let Some(owner) = self.last_owners.get(key)
                {
                    token = owner.clone();
                }
                Action::Release {
                    keep: keep.map(local_ttl).filter(|keep| !keep.is_zero()),
                    was_held: *was_held,
                    is_retry: *is_retry,
                    record,
                }
            }
            Action::Mark { .. } | Action::Unmark(_) => return self.mark(request),
            Action::RaiseFence(_) | Action::ReadOwner => request.action.clone(),
        };
        // A server executes each request that arrives, even if the client has released the lock since. The memory node
        // would reject such a request, so the request gets a new `Ownership`.
        let owner = Ownership::new(Arc::clone(key), token.clone());
        let late_record = self.late_record.take_if(|late| late.owner.token != token);
        let command = NodeCommand::new(&owner, action, no_wait());
        if self.scenario.has(Mutant::ReleasesRunTwice)
            && matches!(request.action, Action::Release { .. })
        {
            self.ask_memory(&command)?;
        }
        let response = ask_if_missing(&*self.memory, &command).now_or_never();
        let (answer, lock_was_missing) = response.expect("a memory node answers at once");
        self.lock_was_missing = lock_was_missing;
        let mut answer = answer?;
        if let Some(late) = late_record {
            self.ask_memory(&late)?;
        }
        self.falsify(request, &mut answer);
        match &mut answer {
            Answer::Granted { .. } => {
                self.last_owners.insert(Arc::clone(key), token);
            }
            Answer::Released { others_wait } => {
                let mut subscriptions = self.subscriptions.iter();
                *others_wait =
                    subscriptions.any(|other| other.key == *key && other.client != client);
            }
            _ => return Ok(answer),
        }
        // Redis notifies subscribers of every write, even a renewal.
        self.changed = Some(Arc::clone(key));
        Ok(answer)
    }

    /// Injects faults into a release. Returns a response if the server should not execute the release.
    fn inject_release_fault(&self, request: &NodeCommand) -> Option<Result<Answer, NodeError>> {
        let Action::Release {
            was_held, is_retry, ..
        } = request.action
        else {
            return None;
        };
        if self.scenario.has(Mutant::ReleasesFreeAnotherPermit)
            && let Some((first, token)) =
                self.last_owners.get_key_value(&self.scenario.stored_key(0))
            && *first != request.owner.key
        {
            let owner = Ownership::new(Arc::clone(first), token.clone());
            drop(self.ask_memory(&NodeCommand::new(&owner, request.action.clone(), no_wait())));
        }
        if is_retry && self.scenario.has(Mutant::RepeatedReleasesDoNothing) {
            return Some(Ok(Answer::Released { others_wait: false }));
        }
        let is_refused = was_held && !is_retry && request.owner.key.starts_with(OWN_KEY_PREFIX);
        is_refused.then(|| Err(NodeError::unusable("the script is not known")))
    }

    /// Stores or deletes an in-doubt marker, which leaves the lock unchanged.
    fn mark(&self, request: &NodeCommand) -> Result<Answer, NodeError> {
        let mut action = request.action.clone();
        match &mut action {
            Action::Mark { cleared, .. } if self.scenario.has(Mutant::MarksReplaceOthers) => {
                *cleared = u64::MAX;
            }
            Action::Unmark(tokens) if self.scenario.has(Mutant::DeletionsIgnoreTheToken) => {
                *tokens = 0..=u64::MAX;
            }
            _ => {}
        }
        match self.ask_memory(&NodeCommand::new(&request.owner, action, no_wait()))? {
            Answer::Marked(_) | Answer::NotOurs
                if self.scenario.has(Mutant::RefusedMarksAreConfirmed) =>
            {
                Ok(Answer::granted(0))
            }
            answer => Ok(answer),
        }
    }

    /// Falsifies the response if a mutant that misreports stored results is enabled.
    fn falsify(&self, request: &NodeCommand, answer: &mut Answer) {
        match (&request.action, &mut *answer) {
            (_, Answer::Granted { record, .. })
                if self.scenario.has(Mutant::GrantsHideTheResult) =>
            {
                *record = None;
            }
            (_, Answer::Granted { stored, .. })
                if self.scenario.has(Mutant::GrantsReportTheSameFence) =>
            {
                *stored = 1 << 52;
            }
            (
                Action::Release {
                    record: Some(_), ..
                },
                Answer::NotOurs,
            ) if self.scenario.has(Mutant::RefusedResultsAreConfirmed) => {
                *answer = Answer::Released { others_wait: false };
            }
            _ => {}
        }
    }

    /// Handles the record or result in a release: notes its delivery and applies any mutant. Returns the value to store
    /// now, if any.
    fn receive_record(
        &mut self,
        request: &NodeCommand,
        mut record: StoredValue,
    ) -> Option<StoredValue> {
        if let StoredValue::Result(result) = &mut record {
            result.is_chosen |= self.scenario.has(Mutant::ResultsIgnoreTheFence);
            result.keeps_lock &=
                !self.scenario.has(Mutant::RefusalsFreeTheLock) && !result.is_chosen;
            if result.was_cleared() && self.scenario.has(Mutant::ClearingsDoNothing) {
                return None;
            }
        }
        let Ownership { key, token, .. } = &*request.owner;
        let holder = self.holder(key).ok().flatten();
        let is_ours = |holder: &Holder| token.is(holder.owner.as_bytes());
        self.record_delivered = holder.as_ref().is_none_or(is_ours);
        let has_lock = holder.is_some_and(|holder| token.is(&holder.owner.0));
        if self.scenario.has(Mutant::OlderRecordsReplaceNewer) {
            self.memory.forget_record(key);
        }
        if self.scenario.has(Mutant::RecordsAreLate) {
            let owner = Ownership::new(Arc::clone(key), token.clone());
            let action = Action::Release {
                keep: None,
                was_held: false,
                is_retry: true,
                record: Some(record),
            };
            self.late_record = Some(NodeCommand::new(&owner, action, no_wait()));
            return None;
        }
        (has_lock || !self.scenario.has(Mutant::RecordsNeedTheLock)).then_some(record)
    }

    /// Returns whether the last request delivered a record or result while no other owner held the lock, and resets
    /// that flag.
    pub(super) fn take_record_delivered(&mut self) -> bool {
        std::mem::take(&mut self.record_delivered)
    }

    /// Adds the last request's report of a missing lock to its response.
    pub(super) fn with_missing_lock(&mut self, answer: AnswerResult) -> AnswerResult {
        if std::mem::take(&mut self.lock_was_missing) {
            return answer.map(Box::new).map(ServerAnswer::WithoutLock);
        }
        answer
    }

    fn ask_memory(&self, request: &Arc<NodeCommand>) -> Result<Answer, NodeError> {
        let (reply, mut answer) = ReplyTo::future(0);
        self.memory.send(request, reply);
        answer.try_recv().expect("a memory node answers at once")
    }

    fn state(&self, key: &Arc<str>) -> Result<KeyState, NodeError> {
        completed(Arc::clone(&self.memory).inspect(Arc::clone(key), no_wait()))
    }

    fn holder(&self, key: &Arc<str>) -> Result<Option<Holder>, NodeError> {
        Ok(self.state(key)?.holder)
    }

    fn force_release(&self, request: ForceReleaseRequest) -> Result<Option<Holder>, NodeError> {
        if self.scenario.has(Mutant::ForceReleaseDoesNothing) {
            return self.holder(&request.key);
        }
        if self.scenario.has(Mutant::ForceReleaseDeletesTheLock)
            && let Some(token) = self.last_owners.get(&request.key)
        {
            let holder = self.holder(&request.key)?;
            let owner = Ownership::new(request.key, token.clone());
            let action = Action::Release {
                keep: None,
                was_held: false,
                is_retry: false,
                record: None,
            };
            self.ask_memory(&NodeCommand::new(&owner, action, no_wait()))?;
            return Ok(holder);
        }
        completed(Arc::clone(&self.memory).force_release(Arc::new(request)))
    }

    /// Removes the subscriptions to the lock that last changed, and returns those to notify. This excludes `client`,
    /// which made the change.
    pub(super) fn take_notifications(&mut self, client: usize) -> BTreeSet<Subscription> {
        let Some(key) = self.changed.take() else {
            return BTreeSet::new();
        };
        let all = std::mem::take(&mut self.subscriptions).into_iter();
        let (mut reported, remaining): (BTreeSet<_>, _) = all.partition(|other| other.key == key);
        self.subscriptions = remaining;
        // With `NOLOOP`, a client's own write ends its subscription without a notification.
        reported.retain(|other| other.client != client);
        reported
    }

    pub(super) fn has_lock(&self, key: &str) -> bool {
        let holder = self.holder(&key.into());
        holder.is_ok_and(|holder| holder.is_some())
    }
}

fn no_wait() -> Deadline {
    Deadline::within(Duration::ZERO)
}

fn completed<T>(answer: Pending<T>) -> Result<T, NodeError> {
    let answer = answer.now_or_never();
    answer.expect("a memory node answers at once")
}
