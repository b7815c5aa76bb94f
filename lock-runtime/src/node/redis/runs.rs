//! Writes the recent runs of a job.

use std::sync::Arc;
use std::time::Duration;

use super::RedisNode;
use super::commands::{UPDATE_RUNS, whole_millis};
use super::server::Server;
use crate::node::stored::runs::run_id;
use crate::node::{
    Announced, Deadline, Header, NodeError, Pending, Run, RunsUpdate, ServerErrorKind,
};

/// Names the script by its hash if the server has it, because its source is ten times as long as the rest of the request.
pub(super) fn update(
    node: Arc<RedisNode>,
    key: Arc<str>,
    update: &RunsUpdate,
    timeout: Duration,
) -> Pending<()> {
    let arguments = (
        update.run.as_ref().map_or_default(Run::line),
        update.run.as_ref().is_some_and(Run::has_ended),
        whole_millis(update.ttl),
        update.header.as_ref().map_or_default(Header::line),
        update.success.as_ref().map_or_default(run_id),
        update.announced.as_ref().map_or_default(Announced::line),
        update.postpones,
    );
    Box::pin(async move {
        let mut sends_source = false;
        loop {
            let command = |server: &Server| {
                let mut command = redis::pipe();
                let (name, script) = UPDATE_RUNS.words(sends_source || !server.loads_scripts);
                command.cmd(name).arg(script).arg(1);
                command.arg(&*key).arg(&arguments);
                command
            };
            let deadline = Deadline::within(timeout);
            let mut route = node.servers.route(&key, false);
            let (_, answers) = deadline.limit(route.send_with(command, deadline)).await?;
            match answers.into_iter().try_for_each(|answer| answer.map(drop)) {
                Err(error) if !sends_source && has_lost_script(&error) => sends_source = true,
                written => return written,
            }
        }
    })
}

fn has_lost_script(error: &NodeError) -> bool {
    error.server_error() == Some(&ServerErrorKind::NoScript)
}
