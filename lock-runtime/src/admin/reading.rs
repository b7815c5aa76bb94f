//! Reads what the nodes store for a key. [`derive`](super::derive) turns that into an `Inspection`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;

use super::{NodeInspection, Permit};
use crate::database::receipt::Stored;
use crate::key::LockKey;
use crate::node::{Failure, KeyState, NodeError, Run, RunList, RunOutcome};
use crate::quorum::Quorum;

/// The responses for one key. Whatever has not been read is empty.
#[derive(Default)]
pub(super) struct Reading {
    pub(super) nodes: Vec<NodeInspection>,
    /// The state on each node that has responded.
    pub(super) states: Vec<KeyState>,
    pub(super) lists: Vec<RunList>,
    /// The merged runs of a second read, which is made if one of the first has no end.
    pub(super) later_runs: Option<Vec<Run>>,
    pub(super) request_age: Option<Duration>,
    /// The key's idempotency record in the database.
    pub(super) receipt: Option<Stored>,
    pub(super) permits: Vec<Permit>,
    pub(super) permits_error: Option<Arc<str>>,
}

impl Reading {
    pub(super) fn of(responses: Vec<(Arc<str>, Result<KeyState, NodeError>)>) -> Self {
        let nodes = responses.iter().map(|(node, state)| {
            let known = state.as_ref().ok();
            NodeInspection {
                node: Arc::clone(node),
                holder: known.and_then(|it| it.holder.clone()),
                fence: known.and_then(|it| it.fence),
                abstains: known.and_then(|it| it.abstains),
                is_unreadable: known.is_some_and(|it| it.is_unreadable),
                error: state.as_ref().err().cloned().map(NodeError::into_text),
            }
        });
        Self {
            nodes: nodes.collect(),
            states: responses.into_iter().flat_map(|(_, it)| it).collect(),
            ..Self::default()
        }
    }
}

/// Reads a single key, together with any request for a run.
pub(super) async fn with_request(quorum: Arc<Quorum>, key: LockKey) -> Reading {
    quorum.startup.finished().await;
    let request = async { quorum.reruns(&key).await.ok()?.remove(&key) };
    let none_failed = vec![None; quorum.nodes().len()];
    let (request, (mut reading, _)) = join(request, read(&quorum, &key, none_failed)).await;
    reading.request_age = request.map(|it| it.age);
    reading
}

/// Reads a key's state and its recent runs. It skips the nodes that have an entry in `failed`, because they would delay every
/// step, and returns that list with the nodes that have failed meanwhile.
///
/// The runs are read before the lock, so a run without an end has either been holding that lock, or has released it. In the
/// second case, a further read shows whether it has ended in the meantime.
pub(super) async fn read(
    quorum: &Quorum,
    key: &LockKey,
    mut failed: Vec<Option<NodeError>>,
) -> (Reading, Vec<Option<NodeError>>) {
    let lists = quorum.runs(key, &failed).await;
    for (failed, list) in failed.iter_mut().zip(&lists) {
        if let Err(error @ NodeError::Failed(Failure::Silent, _)) = list {
            *failed = Some(error.clone());
        }
    }
    let states = quorum.inspect(key, &failed).await;
    note_failures(&mut failed, &states);

    let names = quorum.nodes().iter().map(|node| Arc::clone(node.name()));
    let mut reading = Reading::of(names.zip(states).collect());
    reading.lists = lists.into_iter().flatten().collect();
    let is_unfinished = |run: &Run| reading.outcome_of(run) == RunOutcome::DidNotFinish;
    if reading.merged_runs().iter().any(is_unfinished) {
        let later = quorum.runs(key, &failed).await;
        let later = later.into_iter().flatten().map(|list| list.runs);
        reading.later_runs = Some(Run::merge(later.collect()));
    }
    (reading, failed)
}

/// Whether a node's `error` would delay or fail every further request too.
pub(super) fn is_unreachable(error: &NodeError) -> bool {
    matches!(error, NodeError::Failed(..) | NodeError::Disconnected(_))
}

/// Adds the nodes that could not be reached to `failed`.
pub(super) fn note_failures<T>(
    failed: &mut [Option<NodeError>],
    responses: &[Result<T, NodeError>],
) {
    for (failed, response) in failed.iter_mut().zip(responses) {
        let error = response.as_ref().err().filter(|it| is_unreachable(it));
        *failed = error.cloned().or(failed.take());
    }
}
