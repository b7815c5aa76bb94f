//! Decides whether the vote of a server counts after a restart or a failover.
//!
//! A server that crashed may have lost its last writes, and could grant a lock that another process holds. So its vote
//! only counts once every lock that it may have lost has expired. This takes `max_ttl`.
//!
//! A restart or a promotion begins a new *incarnation* of a server.
//!
//! - **After a restart**, the uptime decides. A restart breaks the connection, and each new connection asks for the
//!   uptime. The clocks of two machines are never compared.
//! - **After a promotion**, the last writes of the old primary may be missing. The server reports that it was promoted
//!   (`master_replid2`), but not when. So the time counts from the first connection, and the server stores that moment.
//!   Then short-lived clients do not start again. A primary that restarted with its data reports the same (Redis 7.0
//!   and later). It forgets this after an hour without a replica (`repl-backlog-ttl`).
//! - **In a new deployment**, nothing can be lost. Each server stores in which incarnation its vote counted. If no
//!   server has stored this, the deployment is new, and all votes count at once.
//! - **If all servers restart without their data**, they look new. But a process that has seen an earlier incarnation
//!   waits as after any restart. It also stores that incarnation on the server, so that later processes wait too.
//!
//! A promotion does not break the connection, and behind a proxy a restart may not. So each server is asked every few
//! seconds. Until then, its vote still counts.
//!
//! A server also stores for how long its vote did not count. A client with a larger `max_ttl` waits longer.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::time::Instant;

use super::config::ServerConfig;
use super::info::info_field;
use crate::node::{NodeError, VotingState};
use crate::util::mutex::Locked;

/// How long a server stores this. Each new connection repeats it, and so does each hour.
const STORED: Duration = Duration::from_secs(7 * 24 * 3600);

/// The uptime is counted in whole seconds, so it can be one second too long. For a promotion, this covers clocks that
/// run at different speeds.
const ROUNDING: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RestartGuard {
    /// `None`: the server does not tell.
    incarnation: Option<Arc<str>>,
    /// The incarnation that this process has seen before. Then the server is not new, whatever it stores.
    earlier: Option<Arc<str>>,
    was_promoted: bool,
    max_ttl: Duration,
    /// The server was promoted, and has not stored yet when it was first seen.
    is_unseen: bool,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Votes(Reason),
    Abstains {
        until: Instant,
        /// The server has not stored any vote.
        is_new: bool,
    },
}

/// Why the vote counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// All servers were new.
    New,
    /// It did not count for this number of milliseconds.
    Waited(u128),
}

/// The answers about what a server has stored.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    /// The incarnation in which its vote counted, and the reason.
    pub(super) vote: Value,
    /// The incarnation that was first seen, and how much longer this is stored.
    pub(super) first_seen: Value,
    pub(super) first_seen_ttl: Value,
}

impl Stored {
    /// How long ago this incarnation was first seen.
    fn seen_for(&self, incarnation: &str) -> Option<Duration> {
        match (&self.first_seen, &self.first_seen_ttl) {
            (Value::BulkString(seen), Value::Int(ttl)) if seen == incarnation.as_bytes() => {
                let ttl = Duration::from_millis(u64::try_from(*ttl).ok()?);
                Some(STORED.saturating_sub(ttl))
            }
            _ => None,
        }
    }
}

/// When this process first saw the current incarnation of a server, and which one it saw before.
#[derive(Debug, Default)]
pub(super) struct FirstSeen {
    current: Option<(Arc<str>, Instant)>,
    earlier: Option<Arc<str>>,
}

impl FirstSeen {
    fn of(&mut self, incarnation: &Arc<str>) -> Instant {
        if let Some((before, _)) = self.current.take_if(|(before, _)| before != incarnation) {
            // A server that has only forgotten its promotion has lost nothing.
            let run_id = before.split_once(':').map(|(run_id, _)| run_id);
            if run_id != Some(incarnation) {
                self.earlier = Some(before);
            }
        }
        let first = || (Arc::clone(incarnation), Instant::now());
        self.current.get_or_insert_with(first).1
    }
}

impl RestartGuard {
    /// `info`: the answers to `INFO server` and `INFO replication`. Without `max_ttl`, the vote always counts.
    pub(super) fn new(
        info: &str,
        stored: &Stored,
        max_ttl: Option<Duration>,
        first_seen: &mut FirstSeen,
    ) -> Self {
        let promotion = promotion(info);
        let incarnation: Option<Arc<str>> =
            info_field(info, "run_id").map(|run_id| match promotion {
                Some(promotion) => format!("{run_id}:{promotion}").into(),
                None => run_id.into(),
            });
        let uptime = info_field(info, "uptime_in_seconds").and_then(|uptime| uptime.parse().ok());

        let now = Instant::now();
        let seen_for = incarnation.as_ref().and_then(|id| stored.seen_for(id));
        let seen_by_others = seen_for.and_then(|time| now.checked_sub(time));
        let seen = incarnation.as_ref().map_or(now, |id| first_seen.of(id));
        let seen = seen_by_others.map_or(seen, |others| others.min(seen));
        let wait = max_ttl.map(|max_ttl| max_ttl.saturating_add(ROUNDING));
        let until = match (wait, uptime) {
            (Some(wait), _) if promotion.is_some() => seen.checked_add(wait),
            (Some(wait), Some(uptime)) => {
                now.checked_add(wait.saturating_sub(Duration::from_secs(uptime)))
            }
            (None, _) | (_, None) => None,
        };
        let max_ttl = max_ttl.unwrap_or_default();
        let guard = Self {
            incarnation,
            earlier: first_seen.earlier.clone(),
            was_promoted: promotion.is_some(),
            max_ttl,
            is_unseen: promotion.is_some() && seen_for.is_none(),
            state: Mutex::new(match until.filter(|until| *until > now) {
                Some(until) => State::Abstains {
                    until,
                    is_new: false,
                },
                None => State::Votes(Reason::Waited(max_ttl.as_millis())),
            }),
        };
        guard.update(&stored.vote);
        guard
    }

    /// Fails with [`NodeError::Abstains`] if the vote does not count.
    pub(super) fn votes(&self) -> Result<(), NodeError> {
        match self.voting_state() {
            VotingState::Votes => Ok(()),
            VotingState::Abstains { remaining, .. } => Err(NodeError::Abstains(remaining)),
        }
    }

    pub(super) fn voting_state(&self) -> VotingState {
        let mut state = self.state();
        if let State::Abstains { until, is_new } = *state {
            let remaining = until.saturating_duration_since(Instant::now());
            if !remaining.is_zero() {
                return VotingState::Abstains {
                    remaining,
                    new: self.incarnation.clone().filter(|_| is_new),
                };
            }
            *state = State::Votes(Reason::Waited(self.max_ttl.as_millis()));
        }
        VotingState::Votes
    }

    /// Reads what the server has stored about its vote. Another client may have changed it.
    pub(super) fn update(&self, stored: &Value) -> VotingState {
        let reason = match stored {
            Value::BulkString(stored) => self.read(stored),
            _ => None,
        };
        let mut state = self.state();
        match (reason, &mut *state) {
            (_, State::Votes(Reason::New)) | (None, State::Votes(_)) => {}
            (None | Some(Reason::New), State::Abstains { .. }) if self.earlier.is_some() => {}
            (Some(reason), _) => *state = State::Votes(reason),
            (None, State::Abstains { is_new, .. }) => *is_new = *stored == Value::Nil,
        }
        drop(state);
        self.voting_state()
    }

    /// Why the vote counts for this client. `None`: it does not count because of this.
    fn read(&self, stored: &[u8]) -> Option<Reason> {
        let stored = std::str::from_utf8(stored).ok()?;
        let (incarnation, reason) = match stored.split_once('/') {
            None => (stored, Reason::New),
            Some((incarnation, millis)) => (incarnation, Reason::Waited(millis.parse().ok()?)),
        };
        let is_long_enough = match reason {
            Reason::New => true,
            Reason::Waited(millis) => millis >= self.max_ttl.as_millis(),
        };
        let is_same = match incarnation.strip_prefix(self.incarnation.as_deref()?) {
            Some("") => true,
            // The server has forgotten its promotion.
            Some(promotion) => !self.was_promoted && promotion.starts_with(':'),
            None => false,
        };
        (is_long_enough && is_same).then_some(reason)
    }

    pub(super) fn is(&self, incarnation: &str) -> bool {
        self.incarnation.as_deref() == Some(incarnation)
    }

    /// Whether the server tells its incarnation.
    pub(super) fn is_known(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Whether the server is a replica now, or was promoted since. `info`: the answer to `INFO replication`.
    pub(super) fn is_over(&self, info: &str) -> bool {
        let Some(incarnation) = &self.incarnation else {
            return false;
        };
        let is_other = |promotion: &str| {
            incarnation
                .split_once(':')
                .is_none_or(|(_, known)| known != promotion)
        };
        info_field(info, "role") == Some("slave") || promotion(info).is_some_and(is_other)
    }

    /// From now on, the vote counts, because all servers are new.
    pub(super) fn grant_vote(&self) {
        *self.state() = State::Votes(Reason::New);
    }

    /// What the server stores if its vote counts.
    fn to_store(&self) -> Option<String> {
        let incarnation = self.incarnation.as_deref()?;
        match *self.state() {
            State::Votes(Reason::New) => Some(incarnation.to_owned()),
            State::Votes(Reason::Waited(millis)) => Some(format!("{incarnation}/{millis}")),
            State::Abstains { .. } => None,
        }
    }

    /// The command that makes the server store why its vote counts.
    pub(super) fn store_vote(&self, config: &ServerConfig) -> Option<Cmd> {
        Some(store(&config.votes_key(), &self.to_store()?))
    }

    /// The command that makes a new server store its first vote.
    pub(super) fn store_first_vote(config: &ServerConfig, incarnation: &str) -> Cmd {
        store(&config.votes_key(), incarnation)
    }

    /// The command that makes a server without data store that it is not new. The value gives no incarnation a vote.
    pub(super) fn store_earlier(&self, config: &ServerConfig) -> Option<Cmd> {
        let earlier = self.earlier.as_deref().filter(|_| self.votes().is_err())?;
        let mut command = store(&config.votes_key(), &format!("{earlier}/0"));
        command.arg("NX");
        Some(command)
    }

    /// The command that makes the server store when it was first seen.
    pub(super) fn store_first_seen(&self, config: &ServerConfig) -> Option<Cmd> {
        let is_needed = self.is_unseen && self.votes().is_err();
        let incarnation = self.incarnation.as_deref().filter(|_| is_needed)?;
        Some(store(&config.first_seen_key(), incarnation))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}

fn store(key: &str, value: &str) -> Cmd {
    let mut command = redis::cmd("SET");
    command.arg(key).arg(value).arg("EX").arg(STORED.as_secs());
    command
}

/// The replication ID since the last promotion, if the server reports one.
fn promotion(info: &str) -> Option<&str> {
    let before = info_field(info, "master_replid2")?;
    let was_promoted = before.bytes().any(|digit| digit != b'0');
    info_field(info, "master_replid").filter(|_| was_promoted)
}

#[cfg(test)]
mod tests;
