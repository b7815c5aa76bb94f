//! Lets a call with `redis = optional` continue without the nodes when they cannot grant its lock.
//!
//! Unresponsive nodes would cost each call one `node_timeout`, and these delays add up because calls for the same key
//! run one at a time. After one attempt has failed with `NoQuorum`, calls therefore skip the nodes while a background
//! probe checks for recovery.
//!
//! During an outage, one caller per process and key holds a database connection while it waits, and the others queue in
//! the process. A dropped caller leaves its statement waiting for a few seconds, so callers that give up quickly can
//! occupy the whole pool. A function on the same key that needs Redis keeps retrying, and the callers behind it can
//! return `Busy`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::WaitingCaller;
use crate::error::{LockError, Redacted};
use crate::key::PerKey;
use crate::quorum::{Grant, NotAcquired, Quorum};
use crate::telemetry::{OUTAGE_LINES, log};
use crate::util::mutex::Locked;

/// How long calls skip the nodes after a failure, in addition to the time allowed for a probe. After that, a call
/// contacts the nodes itself.
const OUTAGE_TTL: Duration = Duration::from_secs(1);

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// A manager's record of the current Redis outage, if there is one.
#[derive(Debug, Default)]
pub(super) struct Outage(Arc<Mutex<Option<LastFailure>>>);

#[derive(Debug)]
struct LastFailure {
    failed_at: Instant,
    is_probing: bool,
    error: LockError,
}

impl Outage {
    /// Returns the outage's error if the nodes failed recently, and in that case starts a probe unless one is running.
    fn check_and_probe(&self, quorum: &Arc<Quorum>) -> Option<LockError> {
        let max_age = OUTAGE_TTL.saturating_add(quorum.node_timeout.saturating_mul(2));
        let mut state = self.0.locked();
        state.take_if(|known| quorum.context.since(known.failed_at) > max_age);
        let known = state.as_mut()?;
        let error = known.error.clone();
        let was_probing = known.is_probing;
        known.is_probing = true;
        drop(state);
        if !was_probing {
            let probe = probe(Arc::clone(&self.0), Arc::clone(quorum));
            quorum.context.runtime.spawn(probe);
        }
        Some(error)
    }
}

async fn probe(state: Arc<Mutex<Option<LastFailure>>>, quorum: Arc<Quorum>) {
    if quorum.is_ready().await {
        *state.locked() = None;
        return;
    }
    sleep(PROBE_INTERVAL).await;
    if let Some(known) = &mut *state.locked() {
        known.failed_at = quorum.context.now();
        known.is_probing = false;
    }
}

/// Reports an outage as a busy lock, for a call with `redis = optional`. Such a call does not need the nodes, so the
/// error comes from another local call that has the turn and is waiting for them.
pub(super) fn as_busy(error: LockError, ttl: Duration) -> LockError {
    match error {
        LockError::NoQuorum { key, .. } | LockError::Overloaded { key, .. } => {
            LockError::busy(&key, ttl, Vec::new())
        }
        error => error,
    }
}

impl WaitingCaller<'_> {
    /// Runs `attempt` unless an outage is already known. If the nodes are unavailable or full, or they or the
    /// manager are overloaded, returns placeholder grants that exist on no node.
    pub(super) async fn with_outage_fallback(
        &self,
        attempt: impl Future<Output = Result<PerKey<Grant>, NotAcquired>>,
    ) -> Result<PerKey<Grant>, NotAcquired> {
        let quorum = &self.acquirer.quorum;
        let outage = &self.acquirer.outage;
        let error = match outage.check_and_probe(quorum) {
            Some(error) => error,
            None => match attempt.await {
                Err(NotAcquired::Error(error @ LockError::NoQuorum { .. })) => {
                    // After a rejection, the nodes are still serving other calls, so only this one continues without them.
                    if !error.was_rejected() {
                        outage.0.locked().get_or_insert_with(|| LastFailure {
                            failed_at: quorum.context.now(),
                            is_probing: false,
                            error: error.clone(),
                        });
                    }
                    error
                }
                Err(NotAcquired::Error(
                    error @ (LockError::NodesFull { .. } | LockError::Overloaded { .. }),
                )) => error,
                answered => return answered,
            },
        };
        let name = self.policy.lock.name;
        let ttl = self.policy.lock.ttl;
        self.metrics.without_redis();
        if let Some(left_out) = OUTAGE_LINES.may_log(name, "without redis") {
            log!(warn, name, error = %Redacted(&error), left_out, "call continues without Redis: the database is its lock");
        }
        let grant = |key| Grant::without_nodes(quorum, key, ttl).map_err(|_| error.clone().into());
        self.policy.lock.keys.iter().map(grant).collect()
    }
}
