//! Inspects a semaphore's permits, except for permit 0, which is the lock itself.

use std::sync::Arc;

use futures_util::future::join_all;

use super::reading::{Reading, is_unreachable, note_failures};
use super::{LockStatus, NodeInspection, Permit};
use crate::key::LockKey;
use crate::node::{Holder, NodeError, PermitKeys};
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
    key: &LockKey,
    lock: &mut Reading,
    indexes: impl Iterator<Item = u16>,
    failed: &mut [Option<NodeError>],
) {
    let indexes: Vec<_> = indexes.collect();
    let keys = PermitKeys::of(key.prefixed(&quorum.context.prefix));
    let keys: Arc<[_]> = indexes.iter().map(|index| keys.key(*index)).collect();
    let skipped = lock.nodes.iter().zip(&*failed).map(|(node, failed)| {
        let unread = node.error.clone().map(NodeError::unusable);
        unread.or_else(|| failed.clone())
    });
    let skipped: Vec<_> = skipped.collect();
    let surveys = quorum.ask_patiently(&skipped, |node, until| {
        node.survey(Arc::clone(&keys), false, until)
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
        let responses = found.iter().map(|at| {
            quorum.ask_patiently(&errors, |node, until| {
                node.holder(Arc::clone(&keys[*at]), until)
            })
        });
        for (at, holders) in found.iter().zip(join_all(responses).await) {
            note_failures(&mut errors, &holders);
            let status = status(&lock.nodes, holders);
            if status != LockStatus::Free {
                lock.permits.push(Permit {
                    index: indexes[*at].into(),
                    status,
                });
            }
        }
    }
    for ((failed, error), node) in failed.iter_mut().zip(errors).zip(&lock.nodes) {
        if node.error.is_none() && error.as_ref().is_some_and(is_unreachable) {
            *failed = error;
        }
    }
}

/// Derives a permit's status from its holder on each node. A permit is stored on the same servers as its lock, so the
/// nodes' voting state is taken from `lock`.
fn status(lock: &[NodeInspection], holders: Vec<Result<Option<Holder>, NodeError>>) -> LockStatus {
    let nodes = lock.iter().zip(holders).map(|(node, read)| NodeInspection {
        error: read.as_ref().err().cloned().map(NodeError::into_text),
        holder: read.ok().flatten(),
        ..node.clone()
    });
    LockStatus::of(&nodes.collect::<Vec<_>>())
}
