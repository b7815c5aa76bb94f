//! The requests of operators to run jobs now. They are all in one key, so that one question finds them for all jobs.
//!
//! Each line of its value is `<random id> <age in milliseconds> <key in hexadecimal digits>`. The age is that of the last write. Each
//! write gives the key a life of one hour, so its remaining time shows how much older the lines are now. No clock is compared.
//!
//! A request is written to a majority, and counts if one node has it. A request that should be gone causes no harm, because a job
//! still succeeds only once for each due time.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::error::{LockError, NodeVote};
use crate::key::LockKey;
use crate::node::{Holder, NodeError, RERUNS, RERUNS_LOCK};
use crate::quorum::{AcquireRequest, Grant, NotAcquired, Quorum, Strategy};
use crate::util::hex::{from_hex, to_hex};
use crate::util::time::between;

/// A request ends after this time.
pub(crate) const LIFE: Duration = Duration::from_secs(3600);

/// How many jobs can have a request at a time.
const MAX_REQUESTS: usize = 256;

const TTL: Duration = Duration::from_secs(10);
const ATTEMPTS: u32 = 100;
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(90));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rerun {
    pub(crate) id: u32,
    pub(crate) age: Duration,
}

pub(crate) type Reruns = BTreeMap<LockKey, Rerun>;

impl Quorum {
    /// `key` is for the error.
    pub(crate) async fn reruns(&self, key: &LockKey) -> Result<Reruns, LockError> {
        let (wire, deadline) = (self.reruns_key(), self.long_deadline());
        let values = self.ask_all(deadline, |node, _| node.holder(Arc::clone(&wire), deadline));
        let values = self.of_majority(key, values.await)?;
        let mut reruns = Reruns::new();
        for (key, rerun) in values.iter().flatten().flat_map(read) {
            let known = reruns.entry(key).or_insert(rerun);
            if rerun.age < known.age {
                *known = rerun;
            }
        }
        Ok(reruns)
    }

    /// Changes the requests under a lock, and returns them. `key` is for the error.
    pub(crate) async fn change_reruns(
        self: &Arc<Self>,
        key: &LockKey,
        max_ttl: Duration,
        change: impl FnOnce(&mut Reruns),
    ) -> Result<Reruns, LockError> {
        let grant = self.lock_reruns(key, max_ttl).await?;
        let mut reruns = self.reruns(key).await?;
        change(&mut reruns);
        if reruns.len() > MAX_REQUESTS {
            let reason =
                format!("{MAX_REQUESTS} jobs have a request already; wait until they have run");
            return Err(LockError::overloaded(key, reason));
        }
        let mut text = String::new();
        for (key, Rerun { id, age }) in &reruns {
            let key = to_hex(key.as_str().as_bytes());
            let _ = writeln!(text, "{id} {} {key}", age.as_millis());
        }
        let (wire, text) = (self.reruns_key(), Arc::from(text.into_bytes()));
        let deadline = self.long_deadline();
        let written = self.ask_all(deadline, |node, _| {
            node.put(Arc::clone(&wire), Arc::clone(&text), LIFE, deadline)
        });
        self.of_majority(key, written.await)?;
        drop(grant.release().confirmed().await);
        Ok(reruns)
    }

    async fn lock_reruns(
        self: &Arc<Self>,
        key: &LockKey,
        max_ttl: Duration,
    ) -> Result<Grant, LockError> {
        let request = AcquireRequest::new(&RERUNS_LOCK.into(), TTL.min(max_ttl));
        let mut attempts = 1..ATTEMPTS;
        loop {
            match self.acquire(&request, Strategy::AllAtOnce).await {
                Err(NotAcquired::Refused(error))
                    if error.is_busy() && attempts.next().is_some() => {}
                Err(NotAcquired::Refused(LockError::NoQuorum { votes, .. })) => {
                    return Err(LockError::no_quorum(key, TOO_FEW, votes));
                }
                ended => return ended.map_err(|error| error.into_error(key)),
            }
            sleep(between(PAUSE.0, PAUSE.1)).await;
        }
    }

    fn reruns_key(&self) -> Arc<str> {
        LockKey::from(RERUNS).prefixed(&self.prefix)
    }

    fn of_majority<T>(
        &self,
        key: &LockKey,
        answers: Vec<Result<T, NodeError>>,
    ) -> Result<Vec<T>, LockError> {
        if answers.iter().flatten().count() >= self.majority() {
            return Ok(answers.into_iter().flatten().collect());
        }
        let failed = self.nodes.iter().zip(answers).filter_map(|(node, answer)| {
            let (node, vote) = (Arc::clone(node.name()), (&answer.err()?).into());
            Some(NodeVote { node, vote })
        });
        Err(LockError::no_quorum(key, TOO_FEW, failed.collect()))
    }
}

const TOO_FEW: &str =
    "has no confirmed request for a run, because too few lock nodes have answered; try again";

/// Skips the lines that it cannot read.
fn read(value: &Holder) -> impl Iterator<Item = (LockKey, Rerun)> {
    let since_write = LIFE.saturating_sub(value.remaining.unwrap_or_default());
    let text = str::from_utf8(value.owner.as_bytes()).unwrap_or_default();
    text.lines().take(MAX_REQUESTS).filter_map(move |line| {
        let mut words = line.split(' ');
        let id = words.next()?.parse().ok()?;
        let age = Duration::from_millis(words.next()?.parse().ok()?).saturating_add(since_write);
        let key = String::from_utf8(from_hex(words.next()?)?).ok()?;
        (age < LIFE).then(|| (key.into(), Rerun { id, age }))
    })
}
