//! Encodes and parses idempotency records (*receipts*). The first field of each record is the format version.
//!
//! | Record | Written by |
//! |---|---|
//! | `1 run <tick> <TTL in ms> <owner>` | A job with `cron` or `tick` |
//! | `1 result <request> <JSON>` | A function with `remember` |
//! | `1 novalue <request> <reason>` | The same, if it has no transaction and its value cannot be stored |
//! | `1 mark <request> <TTL in ms> <owner>` | A point of no return, or a transaction that ended early |
//!
//! `<request>` is the request's hash, or `-`. The owner of a pinned marker, which cannot be withdrawn, starts with `-`.
//! For a `cron` run, the TTL starts with `+`, and is the interval to the next due time plus 400 days.

use std::time::{Duration, UNIX_EPOCH};

use crate::error::{LastRun, LockError};
use crate::node::{Content, Kind};
use crate::options::Plan;
use crate::schedule::{LONG_TICK_RETENTION, Schedule};
use crate::token::LockOwner;
use crate::util::random::random;
use crate::util::wall_clock::{after, span};

/// Proof that a call's work is already done.
pub(crate) enum Done {
    Run(LastRun),
    Result(Content),
}

pub(crate) enum Receipt {
    Done(Done),
    Mark(Mark),
}

#[derive(Clone)]
pub(crate) struct Mark {
    pub(super) request_hash: Option<Box<[u8]>>,
    pub(crate) age: Duration,
    pub(crate) left: Duration,
    /// The owner token of the call that may withdraw the marker, or `None` if the marker is pinned and no call may.
    pub(super) owner: Option<LockOwner>,
}

impl Mark {
    pub(super) fn encode(&self) -> Vec<u8> {
        let ttl = self.age.saturating_add(self.left).as_millis().to_string();
        let hash = self.request_hash.as_deref().unwrap_or(b"-");
        // The random suffix makes each pin change the record, so that clearing the marker can detect a concurrent
        // retry.
        let pinned = format!("-{}", random().unwrap_or(0));
        let owner = self
            .owner
            .as_ref()
            .map_or(pinned.as_bytes(), |owner| &owner.0);
        [b"1 mark", hash, ttl.as_bytes(), owner].join(&b' ')
    }

    /// Returns the error for a call that finds this marker: `Conflict` if its request differs, and otherwise `InDoubt`.
    pub(super) fn refusal(&self, plan: &Plan) -> LockError {
        let key = plan.lock.key.clone();
        let age = self.age;
        match plan.request_hash().zip(self.request_hash.as_deref()) {
            Some((own, marked)) if own != marked => LockError::Conflict { key },
            _ => LockError::InDoubt { key, age },
        }
    }
}

/// Returns the tick of a `cron` or `tick` job and the TTL of its idempotency record, or `None` for any other call.
fn tick(plan: &Plan) -> Option<(u64, Duration)> {
    let mut schedule = plan
        .schedule()
        .filter(|schedule| schedule.period().is_none())?;
    // Unlike the nodes, the table has room for any number of keys.
    schedule.keep_long();
    let job = schedule.job();
    let ttl = match schedule {
        Schedule::Cron(window) => LONG_TICK_RETENTION.saturating_add(span(window.due, window.next)),
        _ => job.retention,
    };
    Some((job.tick, ttl))
}

/// Returns whether this call's commit writes an idempotency record.
pub(crate) fn is_written(plan: &Plan) -> bool {
    tick(plan).is_some() || plan.stored().is_some()
}

/// Returns how long this call's idempotency record is kept.
pub(super) fn ttl(plan: &Plan) -> Duration {
    tick(plan).map_or(plan.result_ttl(), |(_, ttl)| ttl)
}

/// Returns the encoded idempotency record for a call, and its TTL. The record is empty if the call writes none, which
/// leaves the row's existing record unchanged.
pub(super) fn encode(plan: &Plan, owner: &[u8], json: Option<Vec<u8>>) -> (Vec<u8>, Duration) {
    if let Some((tick, ttl)) = tick(plan) {
        let sign = if plan.timetable().is_some() { "+" } else { "" };
        let head = format!("1 run {tick} {sign}{} ", ttl.as_millis());
        return ([head.as_bytes(), owner].concat(), ttl);
    }
    let result = json.map(|json| result(plan, &Ok(json)));
    (result.unwrap_or_default(), plan.result_ttl())
}

/// Encodes the idempotency record for a result: either its JSON, or the reason it cannot be stored.
pub(crate) fn result(plan: &Plan, json: &Result<Vec<u8>, String>) -> Vec<u8> {
    let hash = plan.request_hash().unwrap_or(b"-");
    match json {
        Ok(json) => [b"1 result", hash, json].join(&b' '),
        Err(reason) => [b"1 novalue", hash, reason.as_bytes()].join(&b' '),
    }
}

/// An unexpired idempotency record as read from the table, with its remaining TTL.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) left: Duration,
    pub(crate) text: Vec<u8>,
}

impl Stored {
    /// Parses `<remaining ms> <record>`. Returns `None` if there is no record or it has expired.
    pub(super) fn parse(response: &[u8]) -> Option<Self> {
        let (left, text) = split_number(response).filter(|(left, _)| *left > 0)?;
        Some(Self {
            left: Duration::from_millis(left),
            text: text.to_vec(),
        })
    }

    /// Returns `Some` if this record proves that a transaction's work is already done. Fails if the record is an
    /// in-doubt marker, is unreadable, or belongs to a different kind of function.
    pub(super) fn check_done(&self, plan: &Plan) -> Result<Option<Done>, LockError> {
        match (self.read(), tick(plan).map(|(tick, _)| tick)) {
            (Some(Receipt::Done(Done::Run(run))), Some(tick)) => {
                Ok((run.tick >= tick).then_some(Done::Run(run)))
            }
            (Some(Receipt::Done(result @ Done::Result(_))), None) => Ok(Some(result)),
            (Some(Receipt::Mark(mark)), None) => Err(mark.refusal(plan)),
            _ => Err(unreadable(plan)),
        }
    }

    pub(crate) fn read(&self) -> Option<Receipt> {
        let parse_hash = |word: &[u8]| (word != b"-").then(|| Box::<[u8]>::from(word));
        let age = |ttl| Duration::from_millis(ttl).saturating_sub(self.left);
        let (kind, rest) = split_word(self.text.strip_prefix(b"1 ")?)?;
        let result = |kind| {
            let (request, payload) = split_word(rest)?;
            Some(Receipt::Done(Done::Result(Content {
                kind,
                request_hash: parse_hash(request),
                payload: payload.into(),
            })))
        };
        match kind {
            b"result" => result(Kind::Value),
            b"novalue" => result(Kind::NoValue),
            b"mark" => {
                let (request, rest) = split_word(rest)?;
                let (ttl, owner) = split_number(rest)?;
                Some(Receipt::Mark(Mark {
                    request_hash: parse_hash(request),
                    age: age(ttl),
                    left: self.left,
                    owner: (!owner.starts_with(b"-")).then(|| LockOwner(owner.into())),
                }))
            }
            b"run" => {
                let (tick, rest) = split_number(rest)?;
                let (ttl, owner) = split_number(rest)?;
                let next_due = Duration::from_millis(tick.saturating_add(ttl))
                    .saturating_sub(LONG_TICK_RETENTION);
                Some(Receipt::Done(Done::Run(LastRun {
                    age: age(ttl),
                    owner: LockOwner(owner.into()),
                    tick,
                    due_in: None,
                    next_due: rest.starts_with(b"+").then(|| after(UNIX_EPOCH, next_due)),
                })))
            }
            _ => None,
        }
    }
}

pub(super) fn unreadable(plan: &Plan) -> LockError {
    LockError::Unreadable {
        key: plan.lock.key.clone(),
        reason: "its receipt in `lock_claims_v1` is from a later version or another kind of function, so the work has probably been done; \
                 deploy that version again, and clear the row with `lockctl --database` only after you have checked your books"
            .into(),
    }
}

fn split_word(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (word, rest) = text.split_at(text.iter().position(|byte| *byte == b' ')?);
    Some((word, rest.get(1..)?))
}

pub(super) fn split_number(text: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = split_word(text)?;
    Some((str::from_utf8(digits).ok()?.parse().ok()?, rest))
}
