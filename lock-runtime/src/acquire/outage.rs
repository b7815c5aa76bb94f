//! A call with `redis = optional` continues without a grant if the nodes cannot give one.
//!
//! Silent nodes would cost each call one `node_timeout`, and the calls of a key take turns. So after one failed attempt, calls
//! skip the nodes, and a probe in the background finds out when they are back.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::WaitingCaller;
use crate::error::{LockError, Redacted};
use crate::key::PerKey;
use crate::quorum::{Grant, NotAcquired, Quorum};
use crate::telemetry::OUTAGE_LINES;
use crate::util::mutex::Locked;

/// For this time after a failure, and for the time of a probe, calls skip the nodes. A later call asks them itself.
const KNOWN_FOR: Duration = Duration::from_secs(1);

const BETWEEN_PROBES: Duration = Duration::from_millis(100);

/// The outage that a manager knows of.
#[derive(Debug, Default)]
pub(super) struct Outage(Arc<Mutex<Option<LastFailure>>>);

#[derive(Debug)]
struct LastFailure {
    since_failure: Instant,
    is_probing: bool,
    error: LockError,
}

impl Outage {
    /// Its error, if the nodes have failed a moment ago.
    fn known(&self, quorum: &Arc<Quorum>) -> Option<LockError> {
        let life = KNOWN_FOR.saturating_add(quorum.node_timeout.saturating_mul(2));
        let mut state = self.0.locked();
        state.take_if(|known| quorum.runtime.since(known.since_failure) > life);
        let known = state.as_mut()?;
        let (error, was_probing) = (known.error.clone(), known.is_probing);
        known.is_probing = true;
        drop(state);
        if !was_probing {
            let probe = probe(Arc::clone(&self.0), Arc::clone(quorum));
            quorum.runtime.spawn(probe);
        }
        Some(error)
    }
}

async fn probe(state: Arc<Mutex<Option<LastFailure>>>, quorum: Arc<Quorum>) {
    if quorum.is_ready().await {
        *state.locked() = None;
        return;
    }
    sleep(BETWEEN_PROBES).await;
    if let Some(known) = &mut *state.locked() {
        (known.since_failure, known.is_probing) = (quorum.runtime.now(), false);
    }
}

impl WaitingCaller<'_> {
    /// The grants of an attempt. If the nodes fail, they are grants that no node knows of.
    pub(super) async fn even_in_outage(
        &self,
        attempt: impl Future<Output = Result<PerKey<Grant>, NotAcquired>>,
    ) -> Result<PerKey<Grant>, NotAcquired> {
        let (quorum, outage) = (&self.acquirer.quorum, &self.acquirer.outage);
        let error = match outage.known(quorum) {
            Some(error) => error,
            None => match attempt.await {
                Err(NotAcquired::Refused(LockError::NoQuorum {
                    key, reason, votes, ..
                })) => {
                    let error =
                        LockError::no_quorum(&key, format!("not acquired: {reason}"), votes);
                    outage.0.locked().get_or_insert_with(|| LastFailure {
                        since_failure: quorum.runtime.now(),
                        is_probing: false,
                        error: error.clone(),
                    });
                    error
                }
                Err(NotAcquired::Refused(
                    error @ (LockError::NodesFull { .. } | LockError::Overloaded { .. }),
                )) => error,
                answered => return answered,
            },
        };
        let (name, ttl) = (self.options.name, self.options.ttl);
        self.metrics.without_redis();
        if let Some(left_out) = OUTAGE_LINES.may_log(name, "without redis") {
            tracing::warn!(name, error = %Redacted(&error), left_out, "call continues without Redis: the database is its lock");
        }
        let grant = |key| Grant::without_nodes(quorum, key, ttl).map_err(|_| error.clone().into());
        self.options.keys.iter().map(grant).collect()
    }
}
