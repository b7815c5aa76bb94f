//! Inspects a semaphore's permits, except for permit 0, which is the lock itself.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::join_all;

use super::inspection::{Inspection, LockStatus, Permit};
use crate::node::{Holder, KeyState, NodeError, Pending, PermitKeys};
use crate::quorum::Quorum;

/// The number of permits whose holders are read concurrently. Renewals share the connection, so they must not queue
/// behind too many of these requests.
const BATCH_SIZE: usize = 64;

/// Adds those of the permits with these `indexes` to `lock` that are not free. One pipeline per node finds the taken
/// permits, and then only their holders are read.
///
/// Nodes with an error in `failed` are skipped, because every request would wait for them. Nodes that stop responding
/// here are added to `failed`.
pub(super) async fn add(
    quorum: &Quorum,
    lock: &mut Inspection,
    indexes: impl Iterator<Item = u16>,
    failed: &mut [Option<NodeError>],
) {
    let indexes: Vec<_> = indexes.collect();
    let keys = PermitKeys::of(lock.key.prefixed(&quorum.context.prefix));
    let keys: Arc<[_]> = indexes.iter().map(|index| keys.key(*index)).collect();
    let deadline = quorum.long_deadline();
    let surveys = quorum.ask_all(deadline, |node, position| {
        match &lock.nodes[position].error {
            Some(error) => failed_response(NodeError::unusable(Arc::clone(error))),
            None => skip_if_failed(failed[position].as_ref(), || {
                node.survey(Arc::clone(&keys), false, deadline)
            }),
        }
    });
    let surveys = surveys.await;
    let mut errors: Vec<_> = surveys
        .iter()
        .map(|it| it.as_ref().err().cloned())
        .collect();
    let taken = || surveys.iter().flatten().map(|survey| &survey.taken);
    if taken().count() < quorum.majority() {
        let error = errors.iter().flatten().next();
        lock.permits_error = error.cloned().map(NodeError::into_text);
    }
    let is_taken = |at: &usize| taken().any(|taken| matches!(taken.get(*at), Some(Some(_))));
    let found: Vec<_> = (0..keys.len()).filter(is_taken).collect();
    for found in found.chunks(BATCH_SIZE) {
        let responses = found.iter().map(|at| holders(quorum, &keys[*at], &errors));
        for (at, holders) in found.iter().zip(join_all(responses).await) {
            for (error, holder) in errors.iter_mut().zip(&holders) {
                if let Err(failure @ (NodeError::Failed(..) | NodeError::Disconnected(_))) = holder
                {
                    *error = Some(failure.clone());
                }
            }
            let status = status(quorum, lock, holders);
            if status != LockStatus::Free {
                lock.permits.push(Permit {
                    index: indexes[*at].into(),
                    status,
                });
            }
        }
    }
    for ((failed, error), node) in failed.iter_mut().zip(errors).zip(&lock.nodes) {
        if node.error.is_none()
            && matches!(
                error,
                Some(NodeError::Failed(..) | NodeError::Disconnected(_))
            )
        {
            *failed = error;
        }
    }
}

fn failed_response<T: Send + Sync + 'static>(error: NodeError) -> Pending<T> {
    Box::pin(ready(Err(error)))
}

fn skip_if_failed<T: Send + Sync + 'static>(
    error: Option<&NodeError>,
    send: impl FnOnce() -> Pending<T>,
) -> Pending<T> {
    error.cloned().map_or_else(send, failed_response)
}

async fn holders(
    quorum: &Quorum,
    key: &Arc<str>,
    errors: &[Option<NodeError>],
) -> Vec<Result<Option<Holder>, NodeError>> {
    let deadline = quorum.long_deadline();
    let responses = quorum.ask_all(deadline, |node, position| {
        skip_if_failed(errors[position].as_ref(), || {
            node.holder(Arc::clone(key), deadline)
        })
    });
    responses.await
}

/// Derives a permit's status from its holder on each node. A permit is stored on the same servers as its lock, so the
/// nodes' voting state is taken from `lock`.
fn status(
    quorum: &Quorum,
    lock: &Inspection,
    holders: Vec<Result<Option<Holder>, NodeError>>,
) -> LockStatus {
    let states = lock.nodes.iter().zip(holders).map(|(node, holder)| {
        let state = holder.map(|holder| KeyState {
            holder,
            abstains: node.abstains,
            ..KeyState::default()
        });
        (Arc::clone(&node.node), state)
    });
    Inspection::new(lock.key.clone(), quorum.majority(), states).status()
}
