//! Decides whether a server may vote after a restart or a failover.
//!
//! A server that crashed may have lost its last writes, and could grant a lock that another process holds. Its vote
//! therefore counts only after every lock that it may have lost has expired, which takes `max_ttl`.
//!
//! Each restart or promotion begins a new *incarnation* of the server.
//!
//! - **After a restart**, the wait is derived from the uptime. A restart breaks the connection, and each new connection
//!   reads the uptime. The clocks of two machines are never compared.
//! - **After a promotion**, the old primary's last writes may be missing. The server reports that it was promoted
//!   (`master_replid2`), but not when. The wait therefore starts at the first connection, and that moment is stored on
//!   the server so that short-lived clients do not each start over. Since Redis 7.0, a primary that restarted with its
//!   data also appears promoted. A server stops reporting a promotion after an hour without a replica
//!   (`repl-backlog-ttl`).
//! - **In a new deployment**, there are no locks to lose. Each server stores a *voting record* with the incarnation in
//!   which it could vote. If no server has one, the deployment is new and all votes count immediately.
//! - **If all servers restart without their data**, they look new. However, a process that saw an earlier incarnation
//!   waits as after any restart. It also stores that incarnation on the server, so that later processes wait too.
//!
//! A promotion does not break the connection, and behind a proxy a restart may not either, so each server is polled
//! every few seconds. Its vote still counts until a poll detects the change.
//!
//! Except in a new deployment, the voting record also holds the `max_ttl` that was waited out. A client with a larger
//! `max_ttl` waits longer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::time::Instant;

use super::config::ServerConfig;
use super::info::info_field;
use crate::node::{NodeError, VotingState};
use crate::util::mutex::Locked;

/// The TTL of the voting record and the first-seen record. While a server votes, its voting record is refreshed on
/// connect and hourly.
const RECORD_TTL: Duration = Duration::from_hours(7 * 24);

/// The margin added to `max_ttl`. Uptime is reported in whole seconds, so it can be up to a second too high. After a
/// promotion, the margin covers clock drift.
const WAIT_MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RestartGuard {
    /// The server's `run_id`, followed by `:<replid>` if it was promoted. `None` if it reports no `run_id`.
    incarnation: Option<Arc<str>>,
    /// The previous incarnation that this process saw, if any. It proves that the server is not new, whatever the
    /// voting record says.
    earlier: Option<Arc<str>>,
    was_promoted: bool,
    max_ttl: Duration,
    /// Whether the server was promoted and had no first-seen record for this incarnation at the handshake.
    lacks_first_seen: bool,
    state: Mutex<State>,
    /// Set once `state` was seen as `Votes`, which it never leaves. Requests then do not have to lock it.
    has_voted: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Votes(Reason),
    Abstains {
        until: Instant,
        /// Whether the server may belong to a new deployment: it has no voting record, and this process saw no earlier
        /// incarnation.
        is_new: bool,
    },
}

/// Why a server is allowed to vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// All servers were new, so no locks could have been lost.
    New,
    /// The server has waited out a `max_ttl` of this many milliseconds. Also used when no wait applies, because the
    /// guard is disabled or the uptime is unknown.
    Waited(u128),
}

/// The restart guard's records, as read from a server during the handshake.
#[derive(Clone, Debug)]
pub(super) struct GuardRecords {
    /// The voting record: the incarnation in which the server could vote, and the reason.
    pub(super) vote: Value,
    /// The first-seen record, which names a promoted incarnation. Its age is derived from `first_seen_ttl`.
    pub(super) first_seen: Value,
    pub(super) first_seen_ttl: Value,
}

impl GuardRecords {
    /// Returns how long ago any client first saw `incarnation`, or `None` if that is not recorded.
    fn seen_for(&self, incarnation: &str) -> Option<Duration> {
        match (&self.first_seen, &self.first_seen_ttl) {
            (Value::BulkString(seen), Value::Int(ttl)) if seen == incarnation.as_bytes() => {
                let ttl = Duration::from_millis(u64::try_from(*ttl).ok()?);
                Some(RECORD_TTL.saturating_sub(ttl))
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
    fn observe(&mut self, incarnation: &Arc<str>) -> Instant {
        if let Some((before, _)) = self.current.take_if(|(before, _)| before != incarnation) {
            // A server that merely stopped reporting its promotion has lost no data.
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
    /// Creates the guard for a new connection. `info` holds the responses to `INFO server` and `INFO replication`.
    /// Without `max_ttl`, the server always votes.
    pub(super) fn new(
        info: &str,
        stored: &GuardRecords,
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
        let seen = incarnation
            .as_ref()
            .map_or(now, |id| first_seen.observe(id));
        let seen = seen_by_others.map_or(seen, |others| others.min(seen));
        let wait = max_ttl.map(|max_ttl| max_ttl.saturating_add(WAIT_MARGIN));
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
            lacks_first_seen: promotion.is_some() && seen_for.is_none(),
            state: Mutex::new(match until.filter(|until| *until > now) {
                Some(until) => State::Abstains {
                    until,
                    is_new: false,
                },
                None => State::Votes(Reason::Waited(max_ttl.as_millis())),
            }),
            has_voted: AtomicBool::new(false),
        };
        guard.update(&stored.vote);
        guard
    }

    /// Fails with [`NodeError::Abstains`] if the vote does not count.
    pub(super) fn votes(&self) -> Result<(), NodeError> {
        if !self.has_voted.load(Ordering::Relaxed) {
            if let VotingState::Abstains { remaining, .. } = self.voting_state() {
                return Err(NodeError::Abstains(remaining));
            }
            self.has_voted.store(true, Ordering::Relaxed);
        }
        Ok(())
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

    /// Applies a freshly read voting record, which another client may have written, and returns the resulting state.
    pub(super) fn update(&self, stored: &Value) -> VotingState {
        let reason = match stored {
            Value::BulkString(stored) => self.parse_voting_record(stored),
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

    /// Parses a voting record. Returns `None` if it is malformed, for another incarnation, or for a shorter `max_ttl`.
    fn parse_voting_record(&self, stored: &[u8]) -> Option<Reason> {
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
            // The record still applies if the same server process has stopped reporting its promotion.
            Some(promotion) => !self.was_promoted && promotion.starts_with(':'),
            None => false,
        };
        (is_long_enough && is_same).then_some(reason)
    }

    pub(super) fn is_incarnation(&self, incarnation: &str) -> bool {
        self.incarnation.as_deref() == Some(incarnation)
    }

    /// Returns whether the server reports a `run_id`, which identifies its incarnation.
    pub(super) fn has_run_id(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Returns whether `info`, which includes `INFO replication`, shows that the server has become a replica or has
    /// been promoted since the handshake. Always `false` for a server without a `run_id`.
    pub(super) fn has_role_changed(&self, info: &str) -> bool {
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

    /// Lets the server vote immediately, because all servers were found to be new.
    pub(super) fn grant_vote(&self) {
        *self.state() = State::Votes(Reason::New);
    }

    /// Returns the value for the voting record, or `None` if the server abstains or its incarnation is unknown.
    fn voting_record(&self) -> Option<String> {
        let incarnation = self.incarnation.as_deref()?;
        match *self.state() {
            State::Votes(Reason::New) => Some(incarnation.to_owned()),
            State::Votes(Reason::Waited(millis)) => Some(format!("{incarnation}/{millis}")),
            State::Abstains { .. } => None,
        }
    }

    /// Builds the command that writes the voting record, if there is one to write.
    pub(super) fn voting_record_command(&self, config: &ServerConfig) -> Option<Cmd> {
        Some(set_command(&config.votes_key(), &self.voting_record()?))
    }

    /// Builds the command that writes the first voting record in a new deployment.
    pub(super) fn first_vote_command(config: &ServerConfig, incarnation: &str) -> Cmd {
        set_command(&config.votes_key(), incarnation)
    }

    /// Builds the command that marks an empty server as previously used, without letting it vote. Returns `None` unless
    /// the server abstains and this process saw an earlier incarnation.
    pub(super) fn mark_used_command(&self, config: &ServerConfig) -> Option<Cmd> {
        let earlier = self.earlier.as_deref().filter(|_| self.votes().is_err())?;
        let mut command = set_command(&config.votes_key(), &format!("{earlier}/0"));
        command.arg("NX");
        Some(command)
    }

    /// Builds the command that records when a promoted server was first seen. Returns `None` if no new record is
    /// needed.
    pub(super) fn first_seen_command(&self, config: &ServerConfig) -> Option<Cmd> {
        let is_needed = self.lacks_first_seen && self.votes().is_err();
        let incarnation = self.incarnation.as_deref().filter(|_| is_needed)?;
        Some(set_command(&config.first_seen_key(), incarnation))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}

fn set_command(key: &str, value: &str) -> Cmd {
    let mut command = redis::cmd("SET");
    command
        .arg(key)
        .arg(value)
        .arg("EX")
        .arg(RECORD_TTL.as_secs());
    command
}

/// Returns the current replication ID if the server reports that it was promoted.
fn promotion(info: &str) -> Option<&str> {
    let before = info_field(info, "master_replid2")?;
    let was_promoted = before.bytes().any(|digit| digit != b'0');
    info_field(info, "master_replid").filter(|_| was_promoted)
}

#[cfg(test)]
mod tests;
