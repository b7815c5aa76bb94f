//! Lists the locks and jobs under a prefix.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use tokio::sync::oneshot;

use super::{Inspection, permits, reading};
use crate::database::receipt::Stored;
use crate::error::{LockError, NodeVote};
use crate::key::LockKey;
use crate::node::{Deadline, RERUNS, RERUNS_LOCK, Scan, Scanned, VOTES};
use crate::quorum::Quorum;

/// The time limit for scanning a node, in case a server's `SCAN` cursor never reaches the end.
const MAX_SCAN_TIME: Duration = Duration::from_mins(10);

/// How many locks are inspected at once.
const BATCH_SIZE: usize = 32;

/// The result of [`LockManager::list`](crate::LockManager::list). It displays as a table, whose format can change in
/// any release.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listing {
    /// The keys with a lock or permit that is not known to be free, a pause, a schedule, a leader, a recent or last run, a pending run request,
    /// an in-doubt marker or an unreadable record, in sorted order.
    pub locks: Vec<Inspection>,
    /// Whether more keys matched than the limit allowed.
    pub is_truncated: bool,
    /// The nodes that could not be searched, with their reasons. They are a minority, unless the list came from
    /// [`WithDatabase`](crate::admin::WithDatabase).
    pub failed_nodes: Vec<NodeVote>,
    /// Whether a majority of the nodes was searched. If not, only the entries from the database are complete.
    pub has_quorum: bool,
}

/// Idempotency records from the database, indexed by prefixed lock key.
type Receipts = BTreeMap<String, Stored>;

/// Returns the pattern `<start>*`, which stands in for the lock key in errors. Fails if both the prefix and `start` are
/// empty.
pub(super) fn pattern(quorum: &Quorum, start: &str) -> Result<LockKey, LockError> {
    let pattern = LockKey::from(format!("{start}*"));
    if quorum.context.prefix.is_empty() && start.is_empty() {
        let reason = "a list needs a prefix, because other keys can look like locks; set LOCK_PREFIX, or give the start of the keys";
        return Err(LockError::invalid_key(&pattern, reason));
    }
    Ok(pattern)
}

/// Lists the keys that begin with `start`. The search runs on the manager's runtime and stops if the caller is
/// cancelled. A majority of the nodes must respond, unless `receipts` from the database are given.
pub(crate) async fn list(
    quorum: &Arc<Quorum>,
    start: &str,
    limit: usize,
    receipts: Option<Receipts>,
) -> Result<Listing, LockError> {
    let pattern = pattern(quorum, start)?;
    let has_database = receipts.is_some();
    let receipts = receipts.unwrap_or_default();
    let scan = Arc::new(Scan {
        start: [&quorum.context.prefix, start].concat(),
        // Fetch one extra key to detect whether the list is truncated.
        limit: limit.saturating_add(1),
        timeout: quorum.long_deadline().timeout(),
    });
    let (_caller, cancelled) = oneshot::channel::<()>();
    let task_quorum = Arc::clone(quorum);
    let work = async move {
        match select(pin!(search(&task_quorum, &scan, &receipts)), cancelled).await {
            Either::Left((listing, _)) => Some(listing),
            Either::Right(_) => None,
        }
    };
    let (reason, votes) = match quorum.context.runtime.run_to_end(work).await.flatten() {
        Some(listing) if listing.has_quorum || has_database => {
            return Ok(listing);
        }
        Some(listing) => ("too few lock nodes can be searched", listing.failed_nodes),
        None => ("the lock manager has stopped", Vec::new()),
    };
    Err(LockError::no_quorum(&pattern, reason, votes))
}

async fn search(quorum: &Quorum, scan: &Arc<Scan>, receipts: &Receipts) -> Listing {
    quorum.startup.finished().await;
    let deadline = Deadline::within(MAX_SCAN_TIME);
    let scans = quorum
        .nodes()
        .iter()
        .map(|node| deadline.limit(Arc::clone(node).scan(Arc::clone(scan))));
    let mut on_nodes = Scanned::default();
    let mut errors = Vec::new();
    for scanned in join_all(scans).await {
        errors.push(scanned.map(|scanned| on_nodes.merge(scan, scanned)).err());
    }
    let mut found = on_nodes.locks;
    found.retain(|key| {
        ![RERUNS, RERUNS_LOCK, VOTES]
            .map(Some)
            .contains(&key.strip_prefix(&*quorum.context.prefix))
    });
    let reruns = quorum.reruns(&RERUNS.into()).await.unwrap_or_default();
    for key in reruns.keys() {
        scan.add(&mut found, &key.prefixed(&quorum.context.prefix));
    }
    for key in receipts.keys() {
        scan.add(&mut found, key);
    }
    let is_truncated = found.len() == scan.limit;
    let keys = found.into_iter().take(scan.limit - 1);
    let keys: Vec<_> = keys
        .filter_map(|key| key.strip_prefix(&*quorum.context.prefix).map(LockKey::from))
        .collect();

    // The scans reach a key at different times on different nodes, so read its state now, from all nodes at once.
    let mut locks = Vec::new();
    for keys in keys.chunks(BATCH_SIZE) {
        let read = |key| reading::read(quorum, key, errors.clone());
        let responses = join_all(keys.iter().map(read)).await;
        let now = quorum.context.wall_clock.now();
        for (key, (mut reading, failed)) in keys.iter().zip(responses) {
            for (error, failed) in errors.iter_mut().zip(failed) {
                *error = error.take().or(failed);
            }
            let wire_key = key.prefixed(&quorum.context.prefix);
            reading.request_age = reruns.get(key).map(|request| request.age);
            reading.receipt = receipts.get(&*wire_key).cloned();
            if let Some(indexes) = on_nodes.permits.get(&*wire_key) {
                permits::add(
                    quorum,
                    key,
                    &mut reading,
                    indexes.iter().copied(),
                    &mut errors,
                )
                .await;
            }
            let lock = reading.derive(key.clone(), now, !quorum.context.is_in_memory);
            if lock.has_own_row() || !lock.permits.is_empty() || lock.permits_error.is_some() {
                locks.push(lock);
            }
        }
    }
    let (has_quorum, failed_nodes) = quorum.count_failures(errors.iter().map(Option::as_ref));
    Listing {
        locks,
        is_truncated,
        failed_nodes,
        has_quorum,
    }
}
