//! Records what happens in a world, and checks what the crate promises.
//!
//! A client may use a lock until it releases it, finds it lost, or reaches the end of its lease. Reading the remaining
//! time of an expired lease ends that lease. So the recorder only reads it while the lease is valid.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::coverage::{Coverage, Situation};
use super::jobs::{Jobs, RunId};
use super::results::History;
use super::scenario::Scenario;
use super::server::ServerRequest;
use crate::lease::Lease;
use crate::node::{Action, Kept, Token};

/// One line of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    at: u64,
    client: usize,
    node: Option<usize>,
    what: &'static str,
    attempt: u64,
    /// Depends on the kind of the entry: a time, a key, an incarnation or a fencing token.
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
    /// When it was released or found lost.
    ended_at: Option<u64>,
    lease: Weak<Lease>,
    /// When the remaining time was last read.
    checked_at: u64,
    /// The client got a message in the last millisecond of the lease. It may have renewed the lease.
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

/// The index of a held lock.
pub(super) type LockId = usize;

/// The requests with one owner token.
#[derive(Debug)]
struct Attempt {
    client: usize,
    token: Token,
    key: usize,
    proposed_fences: Vec<u64>,
    /// When each node granted the lock.
    grants: Vec<u64>,
    /// When the first request was sent.
    began_at: u64,
    /// When the last request that acquires or renews the lock was sent.
    sent_at: u64,
    is_released: bool,
}

/// A lock that was held when it was force released.
#[derive(Debug)]
struct ForceReleased {
    lock: LockId,
    at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) log: Vec<Entry>,
    pub(super) coverage: Coverage,
    /// The broken promises.
    pub(super) faults: Vec<String>,
    pub(super) finished_workers: usize,
    pub(super) jobs: Jobs,
    /// By key.
    pub(super) results: BTreeMap<Arc<str>, History>,
    /// The last count that each client reported.
    handed_over: BTreeMap<usize, u64>,
    locks: Vec<HeldLock>,
    force_released: Vec<ForceReleased>,
    attempts: Vec<Attempt>,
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

    /// Returns the number of the attempt that the request belongs to.
    pub(super) fn sent(&mut self, client: usize, now: u64, request: &ServerRequest) -> u64 {
        let ServerRequest::Lock(request) = request else {
            return 0;
        };
        let (fence, takes_lock) = match &request.action {
            Action::Acquire { fence, .. } => (fence.as_ref(), true),
            Action::Renew { .. } => (None, true),
            Action::RaiseFence(fence) => (Some(fence), false),
            Action::Release { .. } => (None, false),
            Action::Look | Action::Mark { .. } | Action::Unmark(_) => return 0,
        };
        let index = self.attempt(client, &request.owner.token, &request.owner.key, now);
        let attempt = &mut self.attempts[index];
        if takes_lock && attempt.is_released {
            let fault = format!("attempt #{index} sends a request at {now}, after its release");
            self.faults.push(fault);
        }
        match &request.action {
            Action::Renew { ttl, .. } => {
                self.coverage.add(Situation::Renewed, 1);
                if attempt.sent_at + validity(millis(*ttl)) <= now {
                    let fault = format!("attempt #{index} is renewed at {now}, after its deadline");
                    self.faults.push(fault);
                }
            }
            Action::RaiseFence(_) => self.coverage.add(Situation::FenceRaised, 1),
            // The holder may propose this result again.
            Action::Release {
                record: Some(Kept::Result(result)),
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

    /// Finds the attempt of a token, or creates it.
    pub(super) fn attempt(&mut self, client: usize, token: &Token, key: &str, now: u64) -> usize {
        self.find_attempt(token).unwrap_or_else(|| {
            let key = key.rsplit(['-', ':']).next().unwrap_or_default().parse();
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
        let mut attempts = self.attempts.iter();
        attempts.rposition(|attempt| attempt.token == *token)
    }

    /// The number of the attempt in the log.
    pub(super) fn attempt_number(&self, token: Option<&Token>) -> u64 {
        let index = token.and_then(|token| self.find_attempt(token));
        index.unwrap_or(0) as u64
    }

    /// A node has granted the lock.
    pub(super) fn granted(&mut self, token: &Token, at: u64) {
        if let Some(index) = self.find_attempt(token) {
            self.attempts[index].grants.push(at);
        }
    }

    /// A client has acquired locks together. Call [`checked`](Self::checked) next.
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

    /// The client has read the remaining time of its lease.
    pub(super) fn checked(&mut self, ids: &[LockId], now: u64, remaining: Duration) {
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
                self.faults.push(format!(
                    "a lease that ended at {} is valid again at {now}",
                    lock.valid_until
                ));
            }
            if lock.valid_until < now + remaining {
                lock.valid_until = now + remaining;
                // The client may not yet have read a message of this millisecond.
                lock.maybe_renewed = remaining == 1 && lock.message_at == Some(now);
            }
            self.check_validity(id);
        }
    }

    /// A lease is valid for its TTL less the drift, from the time when its last request was sent.
    fn check_validity(&mut self, id: LockId) {
        let lock = &self.locks[id];
        let attempts = self
            .attempts
            .iter()
            .filter(|attempt| attempt.client == lock.client && attempt.key == lock.key);
        // An attempt reserves a block of fencing tokens, and proposes the last one of the block.
        let proposed = attempts
            .clone()
            .flat_map(|attempt| &attempt.proposed_fences);
        let end_of_block = proposed.filter(|&&last| last >= lock.fence).min();
        let sent_at = attempts
            .filter(|attempt| {
                let has_block = |last| attempt.proposed_fences.contains(last);
                lock.fence == 0 || end_of_block.is_some_and(has_block)
            })
            .map(|attempt| attempt.sent_at)
            .max();
        let latest = sent_at.unwrap_or(0) + validity(lock.ttl);
        if lock.valid_until > latest {
            self.faults.push(format!(
                "a lease is valid until {}, but must end at {latest}",
                lock.valid_until
            ));
        }
    }

    /// A majority has confirmed a force release.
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

    /// `count` is the total of the client until now.
    pub(super) fn handed_over(&mut self, client: usize, count: u64) {
        let before = self.handed_over.insert(client, count).unwrap_or(0);
        self.coverage.add(Situation::HandedOver, count - before);
    }

    /// The client no longer uses the locks.
    pub(super) fn ended(&mut self, ids: &[LockId], now: u64) {
        for &id in ids {
            let lock = &mut self.locks[id];
            lock.ended_at.get_or_insert(now);
            let (client, key, fence) = (lock.client, lock.key as u64, lock.fence);
            self.note(now, client, None, "ends", key, fence);
        }
    }

    /// A running client has received a message.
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

    /// When to read the remaining time of a lease of the client again: just before the lease ends.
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

    /// Whether a client holds any lock.
    pub(super) fn is_any_held(&self, at: u64) -> bool {
        let mut locks = self.locks.iter();
        locks.any(|lock| (lock.acquired_at..lock.end()).contains(&at))
    }

    /// Whether a lease of the client ends during this pause.
    pub(super) fn expires_during(&self, client: usize, start: u64, end: u64) -> bool {
        let mut locks = self.locks.iter().filter(|lock| lock.client == client);
        locks.any(|lock| lock.ended_at.is_none() && (start..end).contains(&lock.valid_until))
    }

    /// Checks the promises about all locks. Call this at the end.
    pub(super) fn check_promises(&mut self, scenario: &Scenario) {
        let mut faults = Vec::new();
        for key in 0..scenario.keys {
            let mut locks: Vec<_> = self.locks.iter().filter(|lock| lock.key == key).collect();
            locks.sort_by_key(|lock| (lock.acquired_at, lock.end()));
            let fenced: Vec<_> = locks.iter().filter(|lock| lock.fence > 0).collect();
            if scenario.is_within_drift {
                faults.extend(overlaps(&locks));
                for pair in fenced.windows(2) {
                    if pair[0].fence >= pair[1].fence {
                        faults.push(decreasing_fence(pair[0], pair[1]));
                    }
                }
            }
            // This holds with any clocks: a lock that a node first granted after another was acquired has a larger
            // token.
            for (index, later) in fenced.iter().enumerate() {
                let granted_at = self.granted_at(later);
                let mut earlier = fenced[..index].iter();
                let wrong = earlier.find(|earlier| {
                    earlier.fence >= later.fence
                        && granted_at.is_some_and(|at| earlier.acquired_at < at)
                });
                if let Some(earlier) = wrong {
                    faults.push(decreasing_fence(earlier, later));
                }
            }
        }
        if scenario.is_within_drift {
            faults.extend(self.jobs.faults(scenario));
            let released = self.force_released.iter();
            faults.extend(released.filter_map(|released| self.held_too_long(released)));
        }
        for (key, history) in &self.results {
            faults.extend(
                history
                    .fault(scenario)
                    .map(|fault| format!("{key} {fault}")),
            );
        }
        self.faults.extend(faults);
    }

    /// The owner cannot renew a lock that was force released. It may use the lock until its lease ends.
    fn held_too_long(&self, released: &ForceReleased) -> Option<String> {
        let lock = &self.locks[released.lock];
        let (end, latest) = (lock.end(), released.at + validity(lock.ttl));
        (end > latest).then(|| {
            format!(
                "client {} holds key {} until {end}, too long after the force release at {}",
                lock.client, lock.key, released.at
            )
        })
    }

    /// When a node first granted a lock with a fencing token.
    fn granted_at(&self, lock: &HeldLock) -> Option<u64> {
        let attempt = self.attempt_with(lock.client, lock.key, lock.fence);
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

    /// A job begins to run with this fencing token.
    pub(super) fn job_began(
        &mut self,
        client: usize,
        job: (usize, Option<u64>),
        fence: u64,
        majority: usize,
    ) -> Option<RunId> {
        let attempt = self.attempt_with(client, job.0, fence)?;
        let granted_at = *attempt.grants.get(majority - 1)?;
        let (began_at, token) = (attempt.began_at, attempt.token.clone());
        Some(self.jobs.began(job, began_at, granted_at, fence, token))
    }
}

/// Rounds up.
fn millis(duration: Duration) -> u64 {
    let millis = duration.as_micros().div_ceil(1_000);
    u64::try_from(millis).unwrap_or(u64::MAX)
}

/// The TTL less the drift. This repeats the rule of the crate on purpose, to check it.
fn validity(ttl: u64) -> u64 {
    (ttl - ttl / 100).saturating_sub(2)
}

/// Finds locks on one key that were held at the same time. Expects them in the order in which they were acquired.
fn overlaps(locks: &[&HeldLock]) -> Vec<String> {
    let mut faults = Vec::new();
    let mut longest: Option<&HeldLock> = None;
    for lock in locks {
        if let Some(earlier) = longest
            && lock.acquired_at < earlier.end()
            && lock.acquired_at < lock.end()
        {
            faults.push(format!(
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
    faults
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
