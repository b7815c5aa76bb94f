//! One lock on several independent nodes: Redlock
//! (<https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/>).
//!
//! [`Round`] is one attempt, and [`Grant`] its result. There are three differences to the description:
//!
//! - An attempt ends as soon as no later vote can change its result.
//! - A split vote is settled (see [`contention`]).
//! - Each request for a lock is followed by its release, on the same connection (see [`grant`]).

mod capacity;
mod contention;
pub(crate) mod expiry;
mod fencing;
pub(crate) mod force_release;
mod grant;
mod lifecycle;
mod pacing;
mod release;
mod renewal;
mod replies;
mod round;
pub(crate) mod rules;
mod second_attempt;
mod startup;
mod stored;
mod survey;
mod verdict;
mod watch;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, select};
use futures_util::stream::FuturesUnordered;
use tokio::sync::SemaphorePermit;

use crate::error::{LockError, NodeVote, Vote};
use crate::key::LockKey;
use crate::node::{
    Deadline, LockOwner, Lookup, Node, NodeError, Pending, Remaining, ResultLimit, ResultLookup,
    Token, Tokens,
};
use crate::runtime::Runtime;
use crate::telemetry::Counters;
use crate::util::wall_clock::WallClock;

pub(crate) use capacity::window;
pub(crate) use fencing::Fences;
pub(crate) use grant::Grant;
pub(crate) use lifecycle::{Lifecycle, Origin, wait_until};
pub(crate) use release::{Release, Unconfirmed};
pub(crate) use renewal::Renewed;
pub(crate) use startup::Startup;
pub(crate) use stored::Found;
pub(crate) use stored::mark::Marks;
pub use stored::record::Tick;
pub(crate) use stored::record::{Schedule, Window};
pub(crate) use stored::reruns;
pub(crate) use stored::reserved_memory::MAX_RESULT_SIZE;
pub(crate) use survey::Vacancies;
pub(crate) use verdict::NotAcquired;

use capacity::Capacity;
use pacing::Pacing;
use release::background::Background;
use release::other_processes::OtherProcesses;
use release::{Backlogs, Retries};
use replies::Reply;
use round::Round;
use rules::ranking;
use rules::votes::{Decision, majority};
use startup::bootstrap;
use stored::late_records::LateRecords;
use stored::mark::Withdrawals;
use stored::reserved_memory::ReservedMemory;

/// The nodes of a manager, and everything that a request to them needs.
#[derive(Debug)]
pub(crate) struct Quorum {
    nodes: Vec<Arc<dyn Node>>,
    pub(crate) node_timeout: Duration,
    pub(crate) prefix: Box<str>,
    pub(crate) runtime: Runtime,
    pub(crate) wall_clock: WallClock,
    pub(crate) counters: Counters,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) startup: Startup,
    fences: Fences,
    /// Is stored next to each owner token, for operators.
    pub(crate) label: Option<Arc<str>>,
    pacing: Pacing,
    pub(crate) capacity: Capacity,
    backlogs: Backlogs,
    pub(crate) background: Background,
    retries: Retries,
    withdrawals: Withdrawals,
    late_records: LateRecords,
    tokens: Tokens,
    /// Identifies this manager in the lists of waiters.
    id: OnceLock<u32>,
    pub(crate) reserved_memory: ReservedMemory,
    pub(crate) other_processes: OtherProcesses,
    #[cfg(test)]
    pub(crate) second_attempts: crate::telemetry::Counter,
}

/// A lock that a caller wants from the nodes.
#[derive(Clone, Debug)]
pub(crate) struct AcquireRequest {
    pub(crate) key: LockKey,
    /// The key in Redis, if it is that of a permit.
    pub(crate) permit: Option<Arc<str>>,
    pub(crate) ttl: Duration,
    /// How many fencing tokens to reserve for this holder and the next ones.
    pub(crate) tokens: u64,
    /// The nodes do not grant the lock if they find that the work is done. It needs a fencing token.
    pub(crate) lookup: Option<Lookup>,
    pub(crate) origin: Origin,
    /// The caller expects a busy lock.
    pub(crate) remaining: Option<Remaining>,
    pub(crate) result_limit: Option<Arc<ResultLimit>>,
    /// The caller has the lock with this token already. So an attempt that fails releases nothing.
    pub(crate) held_as: Option<Arc<Token>>,
}

impl AcquireRequest {
    /// A plain lock for a new call.
    pub(crate) fn new(key: &LockKey, ttl: Duration) -> Self {
        Self {
            key: key.clone(),
            permit: None,
            ttl,
            tokens: 0,
            lookup: None,
            origin: Origin::New,
            remaining: None,
            result_limit: None,
            held_as: None,
        }
    }

    /// The size of a result that a node has left out of its answer.
    fn large_result(&self) -> Option<usize> {
        self.result_limit.as_ref()?.exceeded_by()
    }
}

/// In which order the nodes are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    AllAtOnce,
    /// The first node of the key, and the others once it has granted. It avoids split votes, but a refusal is no proof
    /// that the lock is busy.
    FirstNodeFirst,
}

/// The longest time of an attempt, with a split vote.
pub(crate) fn longest_attempt(node_timeout: Duration) -> Duration {
    node_timeout.saturating_mul(contention::PATIENCE + 3)
}

impl Quorum {
    pub(crate) fn new(
        nodes: Vec<Arc<dyn Node>>,
        node_timeout: Duration,
        prefix: &str,
        fences: Fences,
        runtime: Runtime,
    ) -> Self {
        Self {
            backlogs: Backlogs::new(nodes.len(), window(node_timeout)),
            background: Background::default(),
            retries: Retries::new(nodes.len()),
            withdrawals: Withdrawals::new(nodes.len()),
            late_records: LateRecords::default(),
            nodes,
            node_timeout,
            prefix: prefix.into(),
            runtime,
            wall_clock: WallClock::System,
            counters: Counters::default(),
            lifecycle: Lifecycle::default(),
            startup: Startup::default(),
            fences,
            label: None,
            pacing: Pacing::default(),
            capacity: Capacity::default(),
            tokens: Tokens::default(),
            id: OnceLock::new(),
            reserved_memory: ReservedMemory::default(),
            other_processes: OtherProcesses::default(),
            #[cfg(test)]
            second_attempts: crate::telemetry::Counter::default(),
        }
    }

    /// No lock is acquired any more.
    pub(crate) fn stop(&self) {
        self.lifecycle.stop();
        self.pacing.close();
    }

    /// Why this key cannot be a lock on these nodes, if it cannot.
    pub(crate) fn reserved(&self, key: &LockKey) -> Option<&'static str> {
        crate::node::reserved(key.as_str(), &self.prefix)
    }

    /// Makes one attempt to get a lock, which can need several rounds.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        if !self.wait_for_startup(request.origin).await {
            return Err(LockError::shutting_down(&request.key).into());
        }
        let mut earlier = self.background.pending(&request.key);
        loop {
            let release = {
                let acquired = if let Some(Lookup::Result(_)) = request.lookup {
                    Box::pin(self.recall(request, strategy)).await
                } else {
                    let _permit = self.begin_attempt(request).await?;
                    self.dispatch(request, strategy).await
                };
                match (acquired, earlier.take()) {
                    (Err(NotAcquired::Refused(error)), Some(release)) if error.is_busy() => release,
                    (acquired, _) => return acquired,
                }
            };
            Box::pin(release.complete()).await;
        }
    }

    async fn begin_attempt(
        &self,
        request: &AcquireRequest,
    ) -> Result<SemaphorePermit<'_>, LockError> {
        let permit = self.pacing.attempt(request.origin).await;
        let permit = permit.ok_or_else(|| LockError::shutting_down(&request.key))?;
        // A second proposal of a result is not renewed.
        if request.lookup != Some(Lookup::Result(ResultLookup::IgnoreResult)) {
            self.capacity.check_renewals(&request.key)?;
        }
        self.backlogs.send_now(&request.key);
        Ok(permit)
    }

    /// Returns false if a shutdown ends the wait.
    async fn wait_for_startup(&self, origin: Origin) -> bool {
        if self.startup.is_over() {
            return true;
        }
        // Boxed, so that the future of each call stays small.
        select(
            Box::pin(self.startup.over()),
            Box::pin(self.lifecycle.refuses(origin)),
        )
        .await;
        self.lifecycle.admits(origin)
    }

    /// Acquires the lock for an operator that clears its record.
    async fn acquire_to_clear(
        self: &Arc<Self>,
        key: &LockKey,
        max_ttl: Duration,
        lookup: Lookup,
    ) -> Result<Grant, LockError> {
        /// If the process dies, the lock ends after this time.
        const TTL: Duration = Duration::from_secs(10);
        let request = AcquireRequest {
            tokens: 1,
            lookup: Some(lookup),
            ..AcquireRequest::new(key, TTL.min(max_ttl))
        };
        let acquired = self.acquire(&request, Strategy::AllAtOnce).await;
        acquired.map_err(|error| match error.into_error(key) {
            LockError::NoQuorum { reason, votes, .. } => {
                LockError::no_quorum(key, format!("was not cleared: {reason}"), votes)
            }
            error => error,
        })
    }

    async fn dispatch(
        self: &Arc<Self>,
        request: &AcquireRequest,
        strategy: Strategy,
    ) -> Result<Grant, NotAcquired> {
        if strategy == Strategy::FirstNodeFirst {
            return Box::pin(contention::acquire_in_order(self, request)).await;
        }
        match self.run_round(request).await {
            // The nodes may be new. Then they only have no vote until a client gives it to them.
            Err(NotAcquired::Refused(error))
                if lacks_votes(&error) && Box::pin(bootstrap(self)).await =>
            {
                Box::pin(self.run_round(request)).await
            }
            result => result,
        }
    }

    async fn run_round(self: &Arc<Self>, request: &AcquireRequest) -> Result<Grant, NotAcquired> {
        // A caller that has the lock already cannot change its token.
        let mut may_repeat = request.held_as.is_none();
        loop {
            let round = Round::new(self, request)?;
            round.ask(|_| true);
            let mut decision = round.decide().await;
            if decision != Decision::Granted && Box::pin(round.clear_outdated()).await {
                decision = round.decide().await;
            }
            if decision == Decision::Split && request.large_result().is_none() {
                self.counters.split_votes.add();
                return Box::pin(contention::settle(round)).await;
            }
            if !(std::mem::take(&mut may_repeat) && round.was_interrupted(decision)) {
                return round.conclude(decision).await;
            }
            Box::pin(round.withdraw(decision)).await?;
            #[cfg(test)]
            self.second_attempts.add();
        }
    }

    /// Asks all nodes a question. The answers are in the order of the nodes.
    pub(crate) async fn ask_all<T>(
        &self,
        deadline: Deadline,
        question: impl Fn(Arc<dyn Node>, usize) -> Pending<T>,
    ) -> Vec<Result<T, NodeError>> {
        let nodes = self.nodes.iter().map(Arc::clone).enumerate();
        let ask = |(position, node)| deadline.limit(question(node, position));
        join_all(nodes.map(ask)).await
    }

    /// Whether a majority of the nodes would vote now.
    pub(crate) async fn is_ready(&self) -> bool {
        let is_open = self.wait_for_startup(Origin::New).await && self.lifecycle.is_open();
        is_open
            && (self.majority_votes().await || bootstrap(self).await && self.majority_votes().await)
    }

    async fn majority_votes(&self) -> bool {
        let deadline = self.deadline();
        let ping =
            |node: usize| deadline.read(move || Arc::clone(&self.nodes[node]).ping(deadline));
        let mut pings: FuturesUnordered<_> = (0..self.nodes.len()).map(ping).collect();
        let mut answered = 0;
        while let Some(answer) = pings.next().await {
            answered += usize::from(answer.is_ok());
            if answered >= self.majority() {
                return true;
            }
        }
        false
    }

    /// Describes the answers for an error.
    fn votes(
        &self,
        replies: &[Reply],
        vote: impl Fn(usize, &Reply) -> Option<Vote>,
    ) -> Vec<NodeVote> {
        let nodes = self.nodes.iter().zip(replies).enumerate();
        let vote = |(position, (node, reply)): (usize, (&Arc<dyn Node>, &Reply))| {
            Some(NodeVote {
                node: Arc::clone(node.name()),
                vote: vote(position, reply)?,
            })
        };
        nodes.filter_map(vote).collect()
    }

    /// The positions of the nodes in the order in which they decide about a key.
    fn ranks(&self, wire: &str) -> Vec<usize> {
        ranking::ranks(wire, self.nodes.iter().map(|node| &**node.name()))
    }

    /// A random owner with the label of this process.
    pub(crate) fn new_owner(&self) -> Result<LockOwner, getrandom::Error> {
        Ok(self.tokens.fresh(self.label.as_ref())?.owner())
    }

    /// How many nodes have to grant a lock.
    pub(crate) fn majority(&self) -> usize {
        majority(self.nodes.len())
    }

    pub(crate) fn nodes(&self) -> &[Arc<dyn Node>] {
        &self.nodes
    }

    /// For nodes that are asked now.
    fn deadline(&self) -> Deadline {
        Deadline::within(self.node_timeout)
    }
}

/// Whether nodes without a vote may be the cause of an error.
fn lacks_votes(error: &LockError) -> bool {
    let mut votes = error.votes().iter();
    error.is_outage() && votes.any(|vote| matches!(vote.vote, Vote::Abstains(_)))
}

#[cfg(test)]
mod tests;
