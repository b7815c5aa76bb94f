//! Records the events of a simulated world and checks them against the crate's guarantees.
//!
//! A client may use a lock until it releases it, finds it lost, or reaches the end of its lease. Reading the remaining
//! time of an expired lease ends that lease as a side effect, so the recorder only reads leases that are still valid.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::coverage::{Coverage, Situation};
use super::jobs::{Jobs, RunId};
use super::results::History;
use super::scenario::Scenario;
use super::server::ServerRequest;
use crate::lease::Lease;
use crate::node::{Action, StoredValue, Token};

/// One line of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    at: u64,
    client: usize,
    node: Option<usize>,
    what: &'static str,
    attempt: u64,
    /// A time, key, incarnation or fencing token, depending on the kind of entry.
    detail: u64,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at,
            client,
            node,
            what,
            attempt,
            detail,
        } = self;
        write!(f, "{at:>6} client {client}")?;
        if let Some(node) = node {
            write!(f, " node {node}")?;
        }
        write!(f, " {what} #{attempt} ({detail})")
    }
}

/// A lock that a client has acquired.
#[derive(Debug)]
struct HeldLock {
    client: usize,
    key: usize,
    fence: u64,
    ttl: u64,
    acquired_at: u64,
    /// The end of the lease, as the client knows it.
    valid_until: u64,
    /// When the lock was released or found to be lost.
    ended_at: Option<u64>,
    lease: Weak<Lease>,
    /// When the lease's remaining time was last read.
    checked_at: u64,
    /// Whether the client received a message in the last millisecond of the lease, which may have confirmed a renewal.
    maybe_renewed: bool,
    /// When the client last got a message.
    message_at: Option<u64>,
}

impl HeldLock {
    fn end(&self) -> u64 {
        self.ended_at
            .map_or(self.valid_until, |ended| ended.min(self.valid_until))
    }
}

/// An index into the recorder's list of acquired locks.
pub(super) type LockId = usize;

/// The history of all requests that share one owner token.
#[derive(Debug)]
struct Attempt {
    client: usize,
    token: Token,
    key: usize,
    proposed_fences: Vec<u64>,
    /// The times at which nodes responded with `Granted`, in order. This includes later requests such as renewals.
    grants: Vec<u64>,
    /// When the first request was queued.
    began_at: u64,
    /// When the last request that acquires or renews the lock was sent.
    sent_at: u64,
    is_released: bool,
}

/// A lock that was held at the time of a forced release.
#[derive(Debug)]
struct ForceReleased {
    lock: LockId,
    at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) log: Vec<Entry>,
    pub(super) coverage: Coverage,
    /// A description of each guarantee violation found so far.
    pub(super) violations: Vec<String>,
    pub(super) finished_workers: usize,
    pub(super) jobs: Jobs,
    /// The history of calls with `remember`, for each key.
    pub(super) results: BTreeMap<Arc<str>, History>,
    /// The running total that each client last reported for a situation.
    totals: BTreeMap<(usize, Situation), u64>,
    locks: Vec<HeldLock>,
    force_released: Vec<ForceReleased>,
    attempts: Vec<Attempt>,
    /// The index of each attempt, by the random part of its token.
    attempts_by_token: HashMap<Vec<u8>, usize>,
}

impl Recorder {
    pub(super) fn note(
        &mut self,
        at: u64,
        client: usize,
        node: Option<usize>,
        what: &'static str,
        attempt: u64,
        detail: u64,
    ) {
        self.log.push(Entry {
            at,
            client,
            node,
            what,
            attempt,
            detail,
        });
    }

    /// Records a request and checks that the client was allowed to send it. Returns the number of its attempt, or 0 for
    /// a request that is not tracked.
    pub(super) fn sent(&mut self, client: usize, now: u64, request: &ServerRequest) -> u64 {
        let ServerRequest::Lock(request) = request else {
            return 0;
        };
        let (fence, takes_lock) = match &request.action {
            Action::Acquire { fence, .. } => (fence.as_ref(), true),
            Action::Renew { .. } => (None, true),
            Action::RaiseFence(fence) => (Some(fence), false),
            Action::Release { .. } => (None, false),
            Action::ReadOwner | Action::Mark { .. } | Action::Unmark(_) => return 0,
        };
        let index = self.attempt(client, &request.owner.token, &request.owner.key, now);
        let attempt = &mut self.attempts[index];
        if takes_lock && attempt.is_released {
            let violation = format!("attempt #{index} sends a request at {now}, after its release");
            self.violations.push(violation);
        }
        match &request.action {
            Action::Renew { ttl, .. } => {
                self.coverage.add(Situation::Renewed, 1);
                if attempt.sent_at + validity(millis(*ttl)) <= now {
                    let violation =
                        format!("attempt #{index} is renewed at {now}, after its deadline");
                    self.violations.push(violation);
                }
            }
            Action::RaiseFence(_) => self.coverage.add(Situation::FenceRaised, 1),
            // This release is not final: a node that refuses the result keeps the lock, and the holder may propose the
            // result again.
            Action::Release {
                record: Some(StoredValue::Result(result)),
                ..
            } if result.keeps_lock => {}
            Action::Release { .. } => attempt.is_released = true,
            _ => {}
        }
        if takes_lock {
            attempt.sent_at = now;
        }
        if let Some(fence) = fence
            && !attempt.proposed_fences.contains(&fence.token)
        {
            attempt.proposed_fences.push(fence.token);
        }
        index as u64
    }

    /// Returns the index of the attempt with this owner token, creating the attempt if necessary.
    pub(super) fn attempt(&mut self, client: usize, token: &Token, key: &str, now: u64) -> usize {
        self.find_attempt(token).unwrap_or_else(|| {
            let key = key.rsplit(['-', ':']).next().unwrap_or_default().parse();
            let random = token.parts()[0].to_vec();
            self.attempts_by_token.insert(random, self.attempts.len());
            self.attempts.push(Attempt {
                client,
                token: token.clone(),
                key: key.expect("a key of the scenario"),
                proposed_fences: Vec::new(),
                grants: Vec::new(),
                began_at: now,
                sent_at: 0,
                is_released: false,
            });
            self.attempts.len() - 1
        })
    }

    fn find_attempt(&self, token: &Token) -> Option<usize> {
        self.attempts_by_token.get(token.parts()[0]).copied()
    }

    /// Returns the number under which the log shows this token's attempt, or 0 if there is none.
    pub(super) fn attempt_number(&self, token: Option<&Token>) -> u64 {
        let index = token.and_then(|token| self.find_attempt(token));
        index.unwrap_or(0) as u64
    }

    /// Records that a node responded with `Granted` to a request with this owner token.
    pub(super) fn granted(&mut self, token: &Token, at: u64) {
        if let Some(index) = self.find_attempt(token) {
            self.attempts[index].grants.push(at);
        }
    }

    /// Records that a client acquired `keys` under one lease. Call [`Self::record_remaining`] next to record when the
    /// lease ends.
    pub(super) fn acquired(
        &mut self,
        client: usize,
        keys: &[usize],
        ttl: u64,
        now: u64,
        fence: u64,
        lease: &Arc<Lease>,
    ) -> Vec<LockId> {
        self.coverage.add(Situation::Acquired, 1);
        self.coverage.add(Situation::Fenced, u64::from(fence > 0));
        let first = self.locks.len();
        for &key in keys {
            self.note(now, client, None, "holds", key as u64, fence);
            self.locks.push(HeldLock {
                client,
                key,
                fence,
                ttl,
                acquired_at: now,
                valid_until: now,
                ended_at: None,
                lease: Arc::downgrade(lease),
                checked_at: now,
                maybe_renewed: false,
                message_at: None,
            });
        }
        (first..self.locks.len()).collect()
    }

    /// Records the remaining time that a client read from its lease, and checks that the lease has neither revived nor
    /// become too long.
    pub(super) fn record_remaining(&mut self, ids: &[LockId], now: u64, remaining: Duration) {
        let remaining = millis(remaining);
        for &id in ids {
            let lock = &mut self.locks[id];
            if lock.ended_at.is_some() {
                continue;
            }
            lock.checked_at = now;
            if remaining == 0 {
                lock.ended_at = Some(now);
                self.coverage.add(Situation::Lost, 1);
                continue;
            }
            if lock.valid_until < now && !lock.maybe_renewed {
                self.violations.push(format!(
                    "a lease that ended at {} is valid again at {now}",
                    lock.valid_until
                ));
            }
            if lock.valid_until < now + remaining {
                lock.valid_until = now + remaining;
                // The client may not yet have processed a renewal response that arrived in this millisecond.
                lock.maybe_renewed = remaining == 1 && lock.message_at == Some(now);
            }
            self.check_validity(id);
        }
    }

    /// Checks that a lease lasts at most its TTL minus the drift allowance, measured from when its last acquire or
    /// renewal was sent.
    fn check_validity(&mut self, id: LockId) {
        let lock = &self.locks[id];
        let attempts = self
            .attempts
            .iter()
            .filter(|attempt| attempt.client == lock.client && attempt.key == lock.key);
        let end_of_block = self.end_of_block(lock);
        let sent_at = attempts
            .filter(|attempt| {
                let has_block = |last| attempt.proposed_fences.contains(&last);
                lock.fence == 0 || end_of_block.is_some_and(has_block)
            })
            .map(|attempt| attempt.sent_at)
            .max();
        let latest = sent_at.unwrap_or(0) + validity(lock.ttl);
        if lock.valid_until > latest {
            self.violations.push(format!(
                "a lease is valid until {}, but must end at {latest}",
                lock.valid_until
            ));
        }
    }

    /// Records a forced release that a majority confirmed, along with the locks that were held throughout it.
    pub(super) fn force_released(&mut self, client: usize, key: usize, started: u64, now: u64) {
        self.note(now, client, None, "force released", key as u64, started);
        let before = self.force_released.len();
        let locks = self.locks.iter().enumerate();
        let held = locks
            .filter(|(_, lock)| lock.key == key && lock.acquired_at < started && lock.end() > now);
        self.force_released
            .extend(held.map(|(lock, _)| ForceReleased { lock, at: now }));
        let count = self.force_released.len() - before;
        self.coverage.add(Situation::ForceReleased, count as u64);
    }

    /// Adds the increase in a client's running total to the coverage. Each of the client's workers reports the total.
    pub(super) fn record_total(&mut self, client: usize, situation: Situation, total: u64) {
        let before = self.totals.insert((client, situation), total).unwrap_or(0);
        self.coverage.add(situation, total - before);
    }

    /// Records that the client has stopped using these locks.
    pub(super) fn ended(&mut self, ids: &[LockId], now: u64) {
        for &id in ids {
            let lock = &mut self.locks[id];
            lock.ended_at.get_or_insert(now);
            let (client, key, fence) = (lock.client, lock.key as u64, lock.fence);
            self.note(now, client, None, "ends", key, fence);
        }
    }

    /// Records that a running client received a message, which may have confirmed a renewal.
    pub(super) fn message_received(&mut self, client: usize, at: u64) {
        for lock in self.locks.iter_mut().filter(|lock| lock.client == client) {
            lock.maybe_renewed |= lock.ended_at.is_none() && lock.valid_until == at + 1;
            lock.message_at = Some(at);
        }
    }

    pub(super) fn valid_leases(&self, client: usize, now: u64) -> Vec<(LockId, Arc<Lease>)> {
        let locks = self.locks.iter().enumerate();
        let valid = locks.filter(|(_, lock)| {
            lock.client == client && lock.ended_at.is_none() && now < lock.valid_until
        });
        valid
            .filter_map(|(id, lock)| Some((id, lock.lease.upgrade()?)))
            .collect()
    }

    /// Returns when to read the client's leases again, which is one millisecond before the next of them ends.
    pub(super) fn next_check(&self, client: usize, now: u64) -> Option<u64> {
        let unchecked = self.locks.iter().filter(|lock| {
            lock.client == client
                && lock.ended_at.is_none()
                && lock.checked_at + 1 < lock.valid_until
                && lock.lease.strong_count() > 0
        });
        unchecked
            .map(|lock| lock.valid_until - 1)
            .filter(|at| *at > now)
            .min()
    }

    /// Whether any client holds a lock at the given time.
    pub(super) fn is_any_held(&self, at: u64) -> bool {
        let mut locks = self.locks.iter();
        locks.any(|lock| (lock.acquired_at..lock.end()).contains(&at))
    }

    /// Whether one of the client's leases expires during `start..end`.
    pub(super) fn expires_during(&self, client: usize, start: u64, end: u64) -> bool {
        let mut locks = self.locks.iter().filter(|lock| lock.client == client);
        locks.any(|lock| lock.ended_at.is_none() && (start..end).contains(&lock.valid_until))
    }

    /// Checks the guarantees for all locks, jobs and stored results. Call this once the simulation has ended.
    pub(super) fn check_guarantees(&mut self, scenario: &Scenario) {
        let mut violations = Vec::new();
        for key in 0..scenario.keys {
            let mut locks: Vec<_> = self.locks.iter().filter(|lock| lock.key == key).collect();
            locks.sort_by_key(|lock| (lock.acquired_at, lock.end()));
            let fenced: Vec<_> = locks.iter().filter(|lock| lock.fence > 0).collect();
            if scenario.is_within_drift {
                violations.extend(overlaps(&locks));
                for pair in fenced.windows(2) {
                    if pair[0].fence >= pair[1].fence {
                        violations.push(decreasing_fence(pair[0], pair[1]));
                    }
                }
            }
            // Regardless of clock drift, a lock whose first grant came after another lock was acquired must have a
            // larger fencing token.
            for (index, later) in fenced.iter().enumerate() {
                let granted_at = self.granted_at(later);
                let mut earlier = fenced[..index].iter();
                let wrong = earlier.find(|earlier| {
                    earlier.fence >= later.fence
                        && granted_at.is_some_and(|at| earlier.acquired_at < at)
                });
                if let Some(earlier) = wrong {
                    violations.push(decreasing_fence(earlier, later));
                }
            }
        }
        if scenario.is_within_drift {
            violations.extend(self.jobs.violations(scenario));
            let released = self.force_released.iter();
            violations.extend(released.filter_map(|released| self.held_too_long(released)));
        }
        for (key, history) in &self.results {
            violations.extend(
                history
                    .violation(scenario)
                    .map(|violation| format!("{key} {violation}")),
            );
        }
        self.violations.extend(violations);
    }

    /// Reports a violation if a force-released lock was held too long. Its owner may use the rest of the lease, but
    /// must not be able to renew it.
    fn held_too_long(&self, released: &ForceReleased) -> Option<String> {
        let lock = &self.locks[released.lock];
        let end = lock.end();
        let latest = released.at + validity(lock.ttl);
        (end > latest).then(|| {
            format!(
                "client {} holds key {} until {end}, too long after the force release at {}",
                lock.client, lock.key, released.at
            )
        })
    }

    /// Returns the last token of the block that contains this lock's fencing token. An attempt reserves a block of
    /// tokens, and proposes only the last one.
    fn end_of_block(&self, lock: &HeldLock) -> Option<u64> {
        self.attempts
            .iter()
            .filter(|attempt| attempt.client == lock.client && attempt.key == lock.key)
            .flat_map(|attempt| attempt.proposed_fences.iter().copied())
            .filter(|&last| last >= lock.fence)
            .min()
    }

    /// Returns the time of the first grant to the attempt that reserved this lock's fencing token.
    fn granted_at(&self, lock: &HeldLock) -> Option<u64> {
        let attempt = self.attempt_with(lock.client, lock.key, self.end_of_block(lock)?);
        attempt?.grants.first().copied()
    }

    fn attempt_with(&self, client: usize, key: usize, fence: u64) -> Option<&Attempt> {
        let mut attempts = self.attempts.iter();
        attempts.find(|attempt| {
            attempt.client == client
                && attempt.key == key
                && attempt.proposed_fences.contains(&fence)
        })
    }

    /// Records the start of a job's run. Returns `None` unless an attempt with this fencing token has a majority of
    /// grants.
    pub(super) fn job_began(
        &mut self,
        client: usize,
        job: (usize, Option<u64>),
        fence: u64,
        majority: usize,
    ) -> Option<RunId> {
        let attempt = self.attempt_with(client, job.0, fence)?;
        let granted_at = *attempt.grants.get(majority - 1)?;
        let began_at = attempt.began_at;
        let token = attempt.token.clone();
        Some(self.jobs.began(job, began_at, granted_at, fence, token))
    }
}

/// Converts a duration to milliseconds, rounding up.
fn millis(duration: Duration) -> u64 {
    let millis = duration.as_micros().div_ceil(1_000);
    u64::try_from(millis).unwrap_or(u64::MAX)
}

/// Returns the TTL minus the drift allowance. This deliberately duplicates the crate's formula, to check it
/// independently.
fn validity(ttl: u64) -> u64 {
    (ttl - ttl / 100).saturating_sub(2)
}

/// Reports locks on one key that were held at the same time. `locks` must be sorted by acquisition time.
fn overlaps(locks: &[&HeldLock]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut longest: Option<&HeldLock> = None;
    for lock in locks {
        if let Some(earlier) = longest
            && lock.acquired_at < earlier.end()
            && lock.acquired_at < lock.end()
        {
            violations.push(format!(
                "key {} has two holders at {}: client {} from {} until {}, and client {} until {}",
                lock.key,
                lock.acquired_at,
                earlier.client,
                earlier.acquired_at,
                earlier.end(),
                lock.client,
                lock.end(),
            ));
        }
        if longest.is_none_or(|longest| longest.end() < lock.end()) {
            longest = Some(lock);
        }
    }
    violations
}

fn decreasing_fence(earlier: &HeldLock, later: &HeldLock) -> String {
    format!(
        "the fencing token of key {} does not grow: {} (client {} at {}), then {} (client {} at {})",
        later.key,
        earlier.fence,
        earlier.client,
        earlier.acquired_at,
        later.fence,
        later.client,
        later.acquired_at,
    )
}
