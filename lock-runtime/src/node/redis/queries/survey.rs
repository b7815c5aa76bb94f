//! Queries which permits of a semaphore are taken.
//!
//! Each key is read with its own command. In a script, Redis 7.0 would track all the script's keys again on every read.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use crate::node::redis::cluster::{Servers, send_each};
use crate::node::redis::unexpected::not_redis;
use crate::node::{Deadline, NodeError, Survey};

pub(in crate::node::redis) async fn survey(
    servers: &Servers,
    keys: &[Arc<str>],
    tracks: bool,
    deadline: Deadline,
) -> Result<Survey, NodeError> {
    let mut route = servers.route(keys.first().map_or("", |lock| lock), false);
    loop {
        let (server, is_asking) = route.server(deadline).await?;
        let tracks = tracks && server.tracks.is_ok();
        let watches = tracks.then(|| server.watches.watch_permits(keys));
        let mut pipeline = redis::pipe();
        for key in keys {
            if tracks {
                pipeline.cmd("CLIENT").arg("CACHING").arg("YES");
            }
            pipeline.cmd("PTTL").arg(&**key);
        }
        let answers = send_each(&server, is_asking, &pipeline).await?;
        let extra = usize::from(tracks);
        let times = answers.into_iter().skip(extra).step_by(1 + extra);
        match times.map(|time| remaining(&time?)).collect() {
            Err(error) if route.follow(&error, deadline).await => {}
            taken => {
                return Ok(Survey {
                    taken: taken?,
                    vote: server.guard.votes(),
                    watches: watches.unwrap_or_default(),
                });
            }
        }
    }
}

fn remaining(answer: &Value) -> Result<Option<Duration>, NodeError> {
    match *answer {
        Value::Int(-2) => Ok(None),
        Value::Int(millis) => Ok(Some(
            u64::try_from(millis).map_or(Duration::MAX, Duration::from_millis),
        )),
        _ => Err(not_redis()),
    }
}
