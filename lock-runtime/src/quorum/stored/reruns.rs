//! Operators' requests to rerun jobs. They share one Redis key, so a single read finds the requests for all jobs.
//!
//! Each line of the value is `<random id> <age in milliseconds> <key in hexadecimal digits>`, with the age as of the
//! last write. Every write resets the key's TTL to one hour, so the remaining TTL shows how much the lines have aged
//! since, without comparing clocks.
//!
//! A request is written to a majority, and takes effect if any node has it. A stale request is harmless, because a job
//! still succeeds only once for each due time.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{NodeError, RERUNS, RERUNS_LOCK, Text};
use crate::quorum::{AcquireRequest, Grant, NotAcquired, Quorum, Strategy};
use crate::util::time::between;

/// How long a rerun request stays valid.
pub(crate) const RERUN_TTL: Duration = Duration::from_hours(1);

/// How many jobs can have a request at a time.
const MAX_REQUESTS: usize = 256;

const LOCK_TTL: Duration = Duration::from_secs(10);
const MAX_LOCK_ATTEMPTS: u32 = 100;
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(90));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rerun {
    pub(crate) id: u32,
    pub(crate) age: Duration,
}

pub(crate) type Reruns = BTreeMap<LockKey, Rerun>;

impl Quorum {
    /// Reads the rerun requests from at least a majority, keeping the newest for each job. `key` is used only in errors.
    pub(crate) async fn reruns(&self, key: &LockKey) -> Result<Reruns, LockError> {
        let wire_key = self.reruns_key();
        let values = self.ask_patiently(&[], |node, until| node.get(Arc::clone(&wire_key), until));
        let values = self.require_majority(key, values.await)?;
        let mut reruns = Reruns::new();
        for (key, rerun) in values.iter().flatten().flat_map(parse_reruns) {
            let known = reruns.entry(key).or_insert(rerun);
            if rerun.age < known.age {
                *known = rerun;
            }
        }
        Ok(reruns)
    }

    /// Applies `change` to the rerun requests under a lock, and returns the result. `key` is used only in errors.
    pub(crate) async fn change_reruns(
        self: &Arc<Self>,
        key: &LockKey,
        change: impl FnOnce(&mut Reruns),
    ) -> Result<Reruns, LockError> {
        let grant = self.lock_reruns(key).await?;
        let mut reruns = self.reruns(key).await?;
        change(&mut reruns);
        if reruns.len() > MAX_REQUESTS {
            let reason =
                format!("{MAX_REQUESTS} jobs have a request already; wait until they have run");
            return Err(LockError::overloaded(key, reason));
        }
        let mut text = String::new();
        for (key, Rerun { id, age }) in &reruns {
            let key = hex::encode(key.as_str());
            let _ = writeln!(text, "{id} {} {key}", age.as_millis());
        }
        let wire_key = self.reruns_key();
        let text = Arc::from(text.into_bytes());
        let written = self.ask_patiently(&[], |node, until| {
            node.put(Arc::clone(&wire_key), Arc::clone(&text), RERUN_TTL, until)
        });
        self.require_majority(key, written.await)?;
        drop(grant.release().confirmed().await);
        Ok(reruns)
    }

    async fn lock_reruns(self: &Arc<Self>, key: &LockKey) -> Result<Grant, LockError> {
        let request = AcquireRequest {
            has_priority: true,
            ..AcquireRequest::new(&RERUNS_LOCK.into(), LOCK_TTL.min(self.context.max_ttl))
        };
        let mut attempts = 1..MAX_LOCK_ATTEMPTS;
        loop {
            match self.attempt(&request, Strategy::AllAtOnce).await {
                Err(NotAcquired::Error(error)) if error.is_busy() && attempts.next().is_some() => {}
                Err(NotAcquired::Error(LockError::NoQuorum { votes, .. })) => {
                    return Err(LockError::no_quorum(key, NO_QUORUM_REASON, votes));
                }
                ended => return ended.map_err(|error| error.into_error(key)),
            }
            sleep(between(BACKOFF_RANGE.0, BACKOFF_RANGE.1)).await;
        }
    }

    fn reruns_key(&self) -> Arc<str> {
        LockKey::from(RERUNS).prefixed(&self.context.prefix)
    }

    fn require_majority<T>(
        &self,
        key: &LockKey,
        answers: Vec<Result<T, NodeError>>,
    ) -> Result<Vec<T>, LockError> {
        match self.count_failures(answers.iter().map(|it| it.as_ref().err())) {
            (true, _) => Ok(answers.into_iter().flatten().collect()),
            (false, votes) => Err(LockError::no_quorum(key, NO_QUORUM_REASON, votes)),
        }
    }
}

const NO_QUORUM_REASON: &str = "too few lock nodes have confirmed the request for a run; try again";

/// Parses one node's rerun requests, skipping malformed and expired lines.
fn parse_reruns(value: &Text) -> impl Iterator<Item = (LockKey, Rerun)> {
    let since_write = RERUN_TTL.saturating_sub(value.remaining);
    let text = str::from_utf8(&value.bytes).unwrap_or_default();
    text.lines().take(MAX_REQUESTS).filter_map(move |line| {
        let mut words = line.split(' ');
        let id = words.next()?.parse().ok()?;
        let age = Duration::from_millis(words.next()?.parse().ok()?).saturating_add(since_write);
        let key = String::from_utf8(hex::decode(words.next()?).ok()?).ok()?;
        (age < RERUN_TTL).then(|| (key.into(), Rerun { id, age }))
    })
}
