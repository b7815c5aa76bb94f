//! An operator's changes to a lock: a forced release, and a pause.

use std::time::Duration;

use redis::{Pipeline, Value};

use super::inspect::holder;
use crate::node::redis::cluster::Servers;
use crate::node::redis::commands::{FORCE_RELEASE, PAUSE, whole_millis};
use crate::node::redis::unexpected::not_redis;
use crate::node::{Deadline, ForceReleaseRequest, Holder, NodeError, PauseChange};

pub(in crate::node::redis) async fn force_release(
    servers: &Servers,
    request: &ForceReleaseRequest,
) -> Result<Option<Holder>, NodeError> {
    let mut command = redis::pipe();
    command.cmd("EVAL").arg(FORCE_RELEASE.source).arg(1);
    command.arg(&*request.key).arg(whole_millis(request.keep));
    command.arg(request.refused.as_ref().map(|owner| &*owner.0));
    send(servers, &request.key, &command, request.deadline).await
}

pub(in crate::node::redis) async fn pause(
    servers: &Servers,
    key: &str,
    change: PauseChange,
    time: Duration,
    deadline: Deadline,
) -> Result<Option<Holder>, NodeError> {
    let mut command = redis::pipe();
    command.cmd("EVAL").arg(PAUSE.source).arg(1).arg(key);
    command.arg((whole_millis(time), change == PauseChange::Shorten));
    send(servers, key, &command, deadline).await
}

/// Sends a script that returns an owner and its TTL.
async fn send(
    servers: &Servers,
    key: &str,
    command: &Pipeline,
    deadline: Deadline,
) -> Result<Option<Holder>, NodeError> {
    let mut route = servers.route(key, true);
    let (_, mut answers) = route.send(command, deadline).await?;
    match answers.pop().transpose()? {
        Some(Value::Array(ref answer)) if let [owner, remaining] = &**answer => {
            holder(owner, remaining)
        }
        _ => Err(not_redis()),
    }
}
