//! Reads a key's state together with its recent runs.

use std::sync::Arc;

use super::Inspection;
use crate::key::LockKey;
use crate::node::{Failure, MAX_RUNS, NodeError, Run, RunList, RunOutcome};
use crate::quorum::Quorum;

/// Inspects a key. It skips the nodes that have an entry in `failed`, because they would delay every step, and returns that
/// list with the nodes that have failed meanwhile.
///
/// The runs are read before the lock, so a run without an end has either been holding that lock, or has released it. In the
/// second case, a further read shows whether it has ended in the meantime.
pub(super) async fn read(
    quorum: &Quorum,
    key: &LockKey,
    mut failed: Vec<Option<NodeError>>,
) -> (Inspection, Vec<Option<NodeError>>) {
    let lists = quorum.runs(key, |node| failed[node].is_some()).await;
    for (failed, list) in failed.iter_mut().zip(&lists) {
        if let Err(error @ NodeError::Failed(Failure::Silent, _)) = list {
            *failed = Some(error.clone());
        }
    }
    let states = quorum.inspect(key, &failed).await;
    for (failed, state) in failed.iter_mut().zip(&states) {
        if let Err(error @ (NodeError::Failed(..) | NodeError::Disconnected(_))) = state {
            *failed = Some(error.clone());
        }
    }

    let names = quorum.nodes().iter().map(|node| Arc::clone(node.name()));
    let mut lock = Inspection::new(key.clone(), quorum.majority(), names.zip(states));
    let lists: Vec<RunList> = lists.into_iter().flatten().collect();
    let mut runs = lock.current_runs(&lists);
    if runs
        .iter()
        .any(|run| lock.outcome_of(run) == RunOutcome::DidNotFinish)
    {
        let later = quorum.runs(key, |node| failed[node].is_some()).await;
        let later = later.into_iter().flatten().map(|list| list.runs);
        add_ends(&mut runs, &Run::merge(later.collect()));
    }
    lock.add_runs(runs, &lists, quorum.context.wall_clock.now());
    (lock, failed)
}

/// Takes the ends of `runs` from a `later` read. Removes a run without an end if ten others have replaced it by then.
fn add_ends(runs: &mut Vec<Run>, later: &[Run]) {
    runs.retain_mut(|run| match later.iter().find(|it| it.owner == run.owner) {
        _ if run.has_ended() => true,
        Some(known) => {
            run.clone_from(known);
            true
        }
        None => later.len() < MAX_RUNS,
    });
}
