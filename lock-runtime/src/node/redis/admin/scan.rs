//! Finds the keys of locks and jobs with `SCAN`, on each of a node's primaries that can store them.

use futures_util::future::try_join_all;
use redis::Value;

use crate::node::redis::cluster::Servers;
use crate::node::redis::keys;
use crate::node::redis::server::Server;
use crate::node::redis::unexpected::not_redis;
use crate::node::scanned::Scanned;
use crate::node::{Deadline, NodeError, Scan, ServerErrorKind};

/// The `COUNT` passed to `SCAN`. A page of this many maximum-length keys fits within the response size limit.
const PAGE_SIZE: usize = 500;

/// The maximum number of keys checked concurrently. It is small because renewals queue on the same connection.
const MAX_CONCURRENT_CHECKS: usize = 64;

pub(in crate::node::redis) async fn all(
    servers: &Servers,
    scan: &Scan,
) -> Result<Scanned, NodeError> {
    let deadline = || Deadline::within(scan.timeout);
    let pattern = pattern(&scan.start);
    let mut found = Scanned::default();
    for shard in servers.wait_for_shards(&scan.start, deadline()).await? {
        // A cursor is only valid on the server that returned it.
        let server = shard.server.server(deadline()).await?;
        let mut cursor = 0;
        loop {
            let (next, names) = deadline().limit(page(&server, cursor, &pattern)).await?;
            let mut candidates = Vec::new();
            for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
                found.add_locks_of(scan, name);
                if scan.needs(&found.locks, name) && keys::reserved(name, "").is_none() {
                    candidates.push(name);
                }
            }
            for names in candidates.chunks(MAX_CONCURRENT_CHECKS) {
                let answers =
                    try_join_all(names.iter().map(|name| is_lock(servers, name, deadline())));
                for (name, is_lock) in names.iter().zip(deadline().limit(answers).await?) {
                    if is_lock {
                        scan.add(&mut found.locks, name);
                    }
                }
            }
            if next == 0 {
                break;
            }
            cursor = next;
        }
    }
    Ok(found)
}

/// Builds the `SCAN` pattern for keys that contain `start`. The keys of records, markers and permits usually have a
/// brace before the prefix, so the leading `*` lets one pass find them along with the locks.
fn pattern(start: &str) -> String {
    let mut pattern = String::from("*");
    for character in start.chars() {
        if matches!(character, '*' | '?' | '[' | '\\') {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "*"
}

async fn page(
    server: &Server,
    cursor: u64,
    pattern: &str,
) -> Result<(u64, Vec<Vec<u8>>), NodeError> {
    let mut command = redis::cmd("SCAN");
    command.arg(cursor).arg("MATCH").arg(pattern);
    match server.send(command.arg("COUNT").arg(PAGE_SIZE)).await {
        Ok(answer) => redis::from_redis_value(answer).map_err(|_| not_redis()),
        Err(error) if error.server_error() == Some(&ServerErrorKind::CommandNotPermitted) => {
            Err(NodeError::unusable(
                "its user may not list keys; log in as an operator whose ACL rule has +scan",
            ))
        }
        Err(error) => Err(error),
    }
}

async fn is_lock(servers: &Servers, key: &str, deadline: Deadline) -> Result<bool, NodeError> {
    let mut command = redis::pipe();
    command
        .cmd("EVAL")
        .arg(include_str!("../scripts/is_lock.lua"));
    // The key may be the voting record of any service, including one with a longer prefix.
    command.arg(1).arg(key).arg(key.ends_with(keys::VOTES));
    let (_, mut answers) = servers.route(key, true).send(&command, deadline).await?;
    Ok(answers.pop().transpose()? == Some(Value::Int(1)))
}
