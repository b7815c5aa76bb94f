//! Finds a semaphore's free permits. The result is only a hint: a permit is still acquired like any other lock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::replies::Reply;
use super::rules::votes::{Decision, majority};
use super::verdict::refusal;
use super::{AcquireRequest, Quorum, Strategy};
use crate::error::LockError;
use crate::node::{Answer, LockOwner, Survey, Watch};

/// The approximate request overhead per key, in bytes.
const BYTES_PER_KEY: usize = 64;

#[derive(Debug)]
pub(crate) struct Vacancies {
    /// The permits that a majority would grant.
    pub(crate) free: Vec<u16>,
    /// Whether some permit is not known to be taken on a majority. If `free` is empty, the survey was inconclusive, for
    /// example because nodes are down.
    pub(crate) is_inconclusive: bool,
    /// The time until the first taken permit expires on a node, unless it is renewed.
    pub(crate) first_expiry: Option<Duration>,
    pub(crate) watches: Vec<Watch>,
    /// The error of a call that finds no permit.
    pub(crate) busy: LockError,
}

impl Quorum {
    /// Asks the nodes which permits are free, and returns as soon as one is free on a majority or none can be. If
    /// `tracks` is set, the nodes also report the next change. With `FirstNodeFirst`, only one node is asked, and
    /// stands in for the majority.
    pub(crate) async fn survey(
        self: &Arc<Self>,
        request: &AcquireRequest,
        keys: &Arc<[Arc<str>]>,
        tracks: bool,
        strategy: Strategy,
    ) -> Result<Vacancies, LockError> {
        let bytes = keys.iter().map(|key| key.len() + BYTES_PER_KEY).sum();
        let room = self.read_budget.reserve_bytes(request.origin, bytes).await;
        let _room = room.ok_or_else(|| LockError::shutting_down(&request.key))?;
        let slot = self.begin_attempt(request).await?;
        let deadline = self.deadline();
        let ask = |position: usize| async move {
            let node = &self.nodes[position];
            let survey = || Arc::clone(node).survey(Arc::clone(keys), tracks, deadline);
            let survey = deadline.read(survey).await;
            (
                position,
                survey.and_then(|survey| survey.vote.clone().map(|()| survey)),
            )
        };
        let mut asked = self.ranks_with_slow_last(keys.first().map_or("", |lock| lock));
        if strategy == Strategy::FirstNodeFirst {
            asked.truncate(1);
        }
        let needed = majority(asked.len());
        let mut answers: FuturesUnordered<_> = asked.into_iter().map(ask).collect();
        let mut surveys = Vec::new();
        let mut replies = vec![Reply::None; self.nodes.len()];
        let mut most_free = 0;
        let mut missing = answers.len();
        while most_free < needed
            && (most_free + missing >= needed || surveys.len() < needed)
            && let Some((position, survey)) = answers.next().await
        {
            missing -= 1;
            replies[position] = Some(survey.map(|survey| {
                surveys.push(survey);
                Answer::Held(LockOwner(Box::default()))
            }));
            most_free = free_node_counts(&surveys, keys.len()).max().unwrap_or(0);
        }
        // One node says nothing about a majority.
        if needed == self.majority() {
            slot.finish(surveys.len() >= needed);
        }
        if surveys.len() < needed {
            return Err(refusal::error(self, request, Decision::NoQuorum, &replies));
        }
        let free = (0..).zip(free_node_counts(&surveys, keys.len()));
        let free = free.filter_map(|(index, nodes)| (nodes >= needed).then_some(index));
        let times = surveys
            .iter()
            .flat_map(|survey| survey.taken.iter().flatten());
        let first_expiry = times.min().copied().filter(|end| *end < Duration::MAX);
        let mut busy = refusal::error(self, request, Decision::Busy, &replies);
        if let (LockError::Busy { retry_after, .. }, Some(end)) = (&mut busy, first_expiry) {
            *retry_after = end;
        }
        Ok(Vacancies {
            free: free.collect(),
            is_inconclusive: surveys.len() - most_free < needed,
            first_expiry,
            busy,
            watches: surveys
                .into_iter()
                .flat_map(|survey| survey.watches)
                .collect(),
        })
    }
}

/// Returns, for each permit, the number of nodes on which it is free.
fn free_node_counts(surveys: &[Survey], permits: usize) -> impl Iterator<Item = usize> {
    (0..permits).map(move |index| {
        let is_free = |survey: &&Survey| survey.taken.get(index) == Some(&None);
        surveys.iter().filter(is_free).count()
    })
}
