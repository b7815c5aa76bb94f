//! What a commit leaves in the row of its key: `1 run <tick> <life in milliseconds> <owner>` for a job, or
//! `1 result <request> <JSON>` for `remember`. The first word is the version of the format.

use std::time::Duration;

use crate::error::{LastRun, LockError};
use crate::node::{Content, Kind};
use crate::options::LockOptions;
use crate::token::LockOwner;

/// The proof that the work of a call is done.
pub(crate) enum Done {
    Run(LastRun),
    Result(Content),
}

/// The tick of a job that commits once for each one, and the life of its receipt.
fn tick(options: &LockOptions) -> Option<(u64, Duration)> {
    let schedule = options
        .schedule
        .filter(|schedule| schedule.period().is_none())?;
    Some((schedule.job().tick, schedule.job().life))
}

/// Whether a commit of this call leaves a receipt.
pub(crate) fn is_written(options: &LockOptions) -> bool {
    tick(options).is_some() || options.remember.is_some()
}

/// The receipt of a call, and its life. Without a receipt, the one in the row stays.
pub(super) fn write(
    options: &LockOptions,
    owner: &[u8],
    json: Option<Vec<u8>>,
) -> (Vec<u8>, Duration) {
    if let Some((tick, life)) = tick(options) {
        let head = format!("1 run {tick} {} ", life.as_millis());
        return ([head.as_bytes(), owner].concat(), life);
    }
    let hash = options.request_hash().unwrap_or(b"-");
    let result = json.map(|json| [b"1 result", hash, &json].join(&b' '));
    (result.unwrap_or_default(), options.result_life())
}

/// Reads the answer to the claim of the call's own key.
pub(super) fn read(options: &LockOptions, answer: &[u8]) -> Result<Option<Done>, LockError> {
    let tick = tick(options).map(|(tick, _)| tick);
    if answer == b"-" || !is_written(options) {
        return Ok(None);
    }
    match (parse(answer), tick) {
        (Some(Done::Run(run)), Some(tick)) => Ok((run.tick >= tick).then_some(Done::Run(run))),
        (Some(result @ Done::Result(_)), None) => Ok(Some(result)),
        _ => Err(LockError::Unreadable {
            key: options.first_key(),
            reason: "its receipt in `lock_claims_v1` is from another kind of function, or from a later version; use another key, or delete that row".into(),
        }),
    }
}

fn parse(answer: &[u8]) -> Option<Done> {
    fn word(text: &[u8]) -> Option<(&[u8], &[u8])> {
        let (word, rest) = text.split_at(text.iter().position(|byte| *byte == b' ')?);
        Some((word, rest.get(1..)?))
    }
    fn number(text: &[u8]) -> Option<(u64, &[u8])> {
        let (digits, rest) = word(text)?;
        Some((str::from_utf8(digits).ok()?.parse().ok()?, rest))
    }
    let (left, receipt) = number(answer)?;
    if let Some(result) = receipt.strip_prefix(b"1 result ") {
        let (request, json) = word(result)?;
        return Some(Done::Result(Content {
            kind: Kind::Value,
            request_hash: (request != b"-").then(|| request.into()),
            payload: json.into(),
        }));
    }
    let (tick, rest) = number(receipt.strip_prefix(b"1 run ")?)?;
    let (life, owner) = number(rest)?;
    Some(Done::Run(LastRun {
        age: Duration::from_millis(life.saturating_sub(left)),
        owner: LockOwner(owner.into()),
        tick,
        due_in: None,
    }))
}
