//! Reads what a node stores about a lock, and changes nothing.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};

use crate::node::redis::cluster::Servers;
use crate::node::redis::keys;
use crate::node::redis::unexpected::not_redis;
use crate::node::{
    Deadline, Holder, KeyState, LockOwner, NodeError, Record, StoredMark, StoredRecord,
    StoredResult, Text,
};

/// Reads a lock's holder, and whether the server that stores the lock is excluded from voting.
pub(in crate::node::redis) async fn lock(
    servers: &Servers,
    key: &str,
    deadline: Deadline,
) -> Result<KeyState, NodeError> {
    let mut route = servers.route(key, true);
    let (server, answers) = route.send(&value_and_ttl(key), deadline).await?;
    let answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
    let [owner, ttl] = &*answers else {
        return Err(not_redis());
    };
    Ok(KeyState {
        holder: holder(owner, ttl)?,
        abstains: match server.guard.votes() {
            Err(NodeError::Abstains(remaining)) => Some(remaining),
            _ => None,
        },
        ..KeyState::default()
    })
}

/// Reads a lock together with its fencing token, last-run record, stored result and in-doubt marker.
pub(in crate::node::redis) async fn all(
    servers: &Servers,
    key: &str,
    deadline: Deadline,
) -> Result<KeyState, NodeError> {
    let lock = lock(servers, key, deadline).await?;
    // Route each key separately, because the keys can be on two servers while their slot migrates.
    let ask = |auxiliary_key: &str| {
        let pipeline = value_and_ttl(auxiliary_key);
        async move {
            let (_, answers) = servers.route(key, true).send(&pipeline, deadline).await?;
            Ok::<_, NodeError>(answers)
        }
    };
    let fence = parse_stored(&ask(&keys::fence(key)).await?, |text, _| {
        str::from_utf8(text).ok()?.parse().ok()
    });
    let record = parse_stored(&ask(&keys::record(key)).await?, |text, left| {
        let record = Arc::new(Record::read(text).ok()?);
        Some(StoredRecord { record, left })
    });
    let result = parse_stored(&ask(&keys::result(key)).await?, StoredResult::read);
    let mark = parse_stored(&ask(&keys::mark(key)).await?, |text, left| {
        Some(StoredMark::read(text, left))
    });
    Ok(KeyState {
        mark: mark.map(|mark| mark.unwrap_or_else(|| StoredMark::read(b"", Duration::ZERO))),
        is_unreadable: record == Some(None) || result == Some(None),
        fence: fence.flatten(),
        record: record.flatten(),
        result: result.flatten(),
        ..lock
    })
}

/// Reads the string under one of the library's internal keys.
pub(in crate::node::redis) async fn text(
    servers: &Servers,
    key: &str,
    deadline: Deadline,
) -> Result<Option<Text>, NodeError> {
    let mut route = servers.route(key, true);
    let (_, answers) = route.send(&value_and_ttl(key), deadline).await?;
    match &*answers.into_iter().collect::<Result<Vec<_>, _>>()? {
        [Value::Nil, _] => Ok(None),
        [Value::BulkString(bytes), Value::Int(millis)] => Ok(Some(Text {
            bytes: bytes.clone(),
            remaining: Duration::from_millis(u64::try_from(*millis).unwrap_or(0)),
        })),
        _ => Err(not_redis()),
    }
}

fn value_and_ttl(key: &str) -> Pipeline {
    let mut pipeline = redis::pipe();
    pipeline.cmd("GET").arg(key).cmd("PTTL").arg(key);
    pipeline
}

/// Parses the responses to `GET` and `PTTL` with `read`. Returns `None` if the key does not exist.
fn parse_stored<T: Default>(
    answers: &[Result<Value, NodeError>],
    read: impl FnOnce(&[u8], Duration) -> T,
) -> Option<T> {
    match answers {
        [Ok(Value::BulkString(text)), Ok(Value::Int(left))] => Some(read(
            text,
            Duration::from_millis(u64::try_from(*left).unwrap_or(0)),
        )),
        // The key exists, but its value is not a string.
        [Err(_), Ok(Value::Int(-1..))] => Some(T::default()),
        _ => None,
    }
}

/// Builds the holder from a lock's value and its `PTTL` response. Returns `None` if the lock is free.
pub(in crate::node::redis) fn holder(
    owner: &Value,
    ttl: &Value,
) -> Result<Option<Holder>, NodeError> {
    match (owner, ttl) {
        // A `PTTL` of -2 means that the lock vanished between the two commands, and -1 that it has no TTL.
        (Value::Nil, _) | (Value::BulkString(_), Value::Int(-2)) => Ok(None),
        (Value::BulkString(owner), Value::Int(millis)) => Ok(Some(Holder {
            owner: LockOwner(owner.as_slice().into()),
            remaining: u64::try_from(*millis).ok().map(Duration::from_millis),
        })),
        _ => Err(not_redis()),
    }
}
